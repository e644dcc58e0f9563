// The dashboard's replacements for the flags in the manager's advice. These tests need neither a lab nor a browser.

import assert from "node:assert/strict";
import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { FLAG_ADVICE, replaceFlagAdvice } from "../../src/pure/ui/lib/flag-advice.js";

const SOURCE = join(import.meta.dirname, "../../src");

/** Returns the texts of the source files that match a pattern. */
const sources = (pattern, exclude) => globSync(pattern, { cwd: SOURCE, exclude }).map((path) => readFileSync(join(SOURCE, path), "utf8"));

test("advice names a control or a whole command", () => {
  for (const [message, expected] of [
    ["the repository has no default branch: push a commit, or use --branch", "the repository has no default branch: push a commit, or fill in “Branch”"],
    ["team: --heartbeat is not a valid address: it has no host", "The heartbeat URL is not valid: it has no host"],
    ["end it with `swarm service update --canary done web`, or with `--canary back`",
      "end it with `swarm service update --canary done web`, or with `swarm service update --canary back web`"],
  ]) assert.equal(replaceFlagAdvice(message), expected);
});

test("commands and the output of programs stay as they are", () => {
  for (const text of ["run `swarm stack follow --credentials token --prune shop URL`", "RUN git fetch --prune", "error: unknown option --credentials"]) {
    assert.equal(replaceFlagAdvice(text), text);
  }
});

test("every phrase is in a message of the program", () => {
  const lines = sources("**/*.rs", ["**/tests/**", "**/*tests.rs"])
    .flatMap((text) => text.split("mod tests {")[0].replaceAll(/\\\n\s*/g, "").split("\n")).filter((line) => /--|\{(flag|grant)\}/.test(line));
  const messages = lines.flatMap((line) => line.split('"'))
    .flatMap((text) => ["--to", "--from", "--heartbeat"].map((flag) => text.replace("{flag}", flag).replace("{grant}", " --stack shop")));
  assert.deepEqual(FLAG_ADVICE.map(([phrase]) => phrase).filter((phrase) => messages.every((text) => text.search(phrase) < 0)), []);
});

test("every label is in a page of the dashboard", () => {
  const pages = sources("pure/ui/pages/**/*.js").join("\n");
  const labels = FLAG_ADVICE.flatMap(([, replacement]) => replacement.match(/(?<=“)[^”$]+/g) ?? []);
  assert.deepEqual(labels.filter((label) => !pages.includes(label)), []);
});
