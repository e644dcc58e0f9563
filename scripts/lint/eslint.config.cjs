// The ESLint configuration of scripts/lint/lint.sh. It is a CommonJS module because only `require` finds packages through NODE_PATH.
const js = require("@eslint/js");
const globals = require("globals");

module.exports = [
  js.configs.recommended,
  {
    linterOptions: { reportUnusedDisableDirectives: "error" },
    rules: { eqeqeq: ["error", "always", { null: "ignore" }], "no-shadow": "error", "no-var": "error", "prefer-const": "error" },
  },
  { files: ["src/pure/ui/**"], languageOptions: { globals: globals.browser } },
  { files: ["scripts/**", "tests/**"], languageOptions: { globals: globals.node } },
  // Tests pass functions to the browser.
  { files: ["tests/dashboard/**"], languageOptions: { globals: globals.browser } },
];
