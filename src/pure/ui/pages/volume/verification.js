// What is known about a backup: the result of its restore test, or only that its checksum was right.

import { Badge } from "../../components/status.js";
import { Message } from "../../components/text.js";
import { formatDuration } from "../../lib/format.js";
import { html } from "../../lib/html.js";

/** @import { RestoreTest } from "../../api-types.js" */

/** @param {RestoreTest | null | undefined} test */
export function verificationText(test) {
  if (!test) return "checksum only";
  const date = test.Time.slice(0, 10), duration = formatDuration(test.Seconds * 1000);
  return { passed: `restored on ${date} in ${duration}`, failed: `restore failed on ${date}`, skipped: "checksum only; no restore was tested" }[test.Outcome];
}

/** @param {{ test?: RestoreTest | null }} props */
export function Verification({ test }) {
  const text = verificationText(test);
  return html`${test?.Outcome === "failed" ? html`<${Badge} tone="bad">${text}<//>` : text}${test?.Details && html`: <${Message} text=${test.Details} />`}`;
}
