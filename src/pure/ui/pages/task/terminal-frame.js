// The script of terminal.html: a terminal emulator for the task page, in a frame because xterm.js needs inline styles. It never
// opens a connection, so no address can start a shell.

import { FitAddon } from "../../vendor/xterm-fit.js";
import { Terminal } from "../../vendor/xterm.js";

const container = /** @type {HTMLElement} */ (document.getElementById("terminal"));
const terminal = new Terminal({
  fontFamily: 'ui-monospace, "SF Mono", "JetBrains Mono", Menlo, Consolas, "DejaVu Sans Mono", monospace',
  fontSize: 13,
  lineHeight: 1.15,
  scrollback: 5000,
  minimumContrastRatio: 4.5,
  theme: { background: "#0f1217", foreground: "#e6e9ef", cursor: "#9dabff", selectionBackground: "#3d51cf99" },
});
const fit = new FitAddon();
terminal.loadAddon(fit);
terminal.open(container);
new ResizeObserver(() => { if (container.clientWidth > 0) fit.fit(); }).observe(container);

// The keys for which the handler returns false are left to the browser.
terminal.attachCustomKeyEventHandler(({ key, ctrlKey, shiftKey, altKey }) => {
  const leaves = key === "Tab" && (shiftKey || terminal.options.disableStdin);
  const usesClipboard = ctrlKey && !altKey && (key.toLowerCase() === "v" || (key === "c" && terminal.hasSelection()));
  return !leaves && !usesClipboard;
});
// After a copy, Ctrl-C interrupts the program again.
addEventListener("copy", () => setTimeout(() => terminal.clearSelection()));

Object.assign(window, { terminal });
