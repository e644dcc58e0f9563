// A text area for a stack file, with line numbers and marks at the lines that have errors.

import { valueOf } from "../../components/form.js";
import { html } from "../../lib/html.js";

/** @import { DeployFile } from "../../api-types.js" */

const MIN_LINES = 16;
const PLACEHOLDER = "services:\n  web:\n    image: nginx:alpine\n    deploy:\n      labels: {swarm.route: example.com, swarm.route.port: 80}";

/**
 * Selects a line of a file's text area, and scrolls to it.
 * @param {string} name
 * @param {number} line
 */
export function selectLine(name, line) {
  const area = [...document.querySelectorAll("textarea")].find((candidate) => candidate.dataset.file === name);
  if (!area) return;
  const lines = area.value.split("\n"), start = lines.slice(0, line - 1).reduce((sum, text) => sum + text.length + 1, 0);
  area.focus({ preventScroll: true });
  area.setSelectionRange(start, start + (lines[line - 1]?.length ?? 0));
  area.previousElementSibling?.children[line - 1]?.scrollIntoView({ block: "center" });
}

/** @param {{ file: DeployFile, errorLines?: (number | null)[], onInput?: (text: string) => void }} props Without `onInput`, it is read-only. */
export function FileTextArea({ file, errorLines = [], onInput }) {
  const count = file.Text.split("\n").length;
  return html`
    <div class="file-text-area">
      <div class="line-numbers" aria-hidden="true">
        ${Array.from({ length: count }, (_, index) => html`<div class=${errorLines.includes(index + 1) ? "bad" : undefined}>${index + 1}</div>`)}
      </div>
      <textarea aria-label=${file.Name} data-file=${file.Name} value=${file.Text} rows=${Math.max(MIN_LINES, count + 1)} wrap="off" readonly=${!onInput}
        placeholder=${PLACEHOLDER} spellcheck=${false} autocapitalize="off" autocomplete="off"
        onInput=${(/** @type {Event} */ event) => onInput?.(valueOf(event))}></textarea>
    </div>`;
}
