// The inputs for content that is typed, pasted or read from a file.

import { Field, valueOf } from "../../components/form.js";
import { formatBytes } from "../../lib/format.js";
import { html } from "../../lib/html.js";

/** @typedef {{ text: string, file: File | null }} Content A file takes the place of the text. */

/** A larger file is not read into memory. The manager checks the exact limit. */
const MAX_FILE_BYTES = 1024 * 1024;

/** @param {Content} content */
export async function contentInBase64({ text, file }) {
  const bytes = file ?? new Blob([text]);
  if (bytes.size > MAX_FILE_BYTES) throw new Error(`The content has ${formatBytes(bytes.size)}, which is too large. Use a volume or an image.`);
  return btoa(Array.from(new Uint8Array(await bytes.arrayBuffer()), (byte) => String.fromCharCode(byte)).join(""));
}

/**
 * An input for a value that may have several lines.
 * @param {{ value: string, onValue: (value: string) => void } & Record<string, unknown>} props
 */
export const ValueArea = ({ onValue, ...attributes }) => html`
  <textarea class="mono" autocomplete="off" autocapitalize="off" spellcheck=${false} ...${attributes}
    onInput=${(/** @type {Event} */ event) => onValue(valueOf(event))} />`;

/** @param {{ label: string, hint?: string, rows: number, content: Content, update: (changes: Partial<Content>) => void }} props */
export const ContentFields = ({ label, hint, rows, content, update }) => html`
  <${Field} label=${label} hint=${hint}>
    <${ValueArea} rows=${rows} required disabled=${content.file !== null} value=${content.text} onValue=${(/** @type {string} */ text) => update({ text })} />
  <//>
  <${Field} label="Or a file">
    <input type="file" onChange=${(/** @type {Event} */ event) => update({ file: /** @type {HTMLInputElement} */ (event.currentTarget).files?.[0] ?? null })} />
  <//>`;

/** The properties of `ContentFields` for secrets and for configs. */
export const CONTENT_FIELDS = {
  secret: { label: "Value", hint: "It is stored exactly as typed, and never shown again.", rows: 3 },
  config: { label: "Content", rows: 8 },
};
