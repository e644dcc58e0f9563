// A stack file with syntax colours, and errors at their lines. The editor's library is loaded when a file is first shown.

import { Loading, Notice } from "../../components/layout.js";
import { html, useEffect, useLayoutEffect, useRef, useState } from "../../lib/html.js";

/** @import { DeployFile, StackFileMessage } from "../../api-types.js" */
/** @import { CodeEditor } from "../../components/code-editor.js" */

const EXAMPLE = "services:\n  web:\n    image: nginx:alpine\n    deploy:\n      labels: {swarm.route: example.com, swarm.route.port: 80}";

/** @type {Map<CodeEditor, string>} The editors on the page, with the names of their files. */
const editors = new Map();

/**
 * Selects a line of a file, and scrolls to it.
 * @param {string} name
 * @param {number} line
 */
export const selectLine = (name, line) => editors.forEach((file, editor) => { if (file === name) editor.selectLine(line); });

/**
 * @param {object} props
 * @param {DeployFile} props.file
 * @param {StackFileMessage[]} [props.errors] The errors of all files. A new array replaces the marks.
 * @param {(text: string) => void} [props.onInput] Without it, the file is read-only.
 */
export function FileTextArea({ file, errors, onInput }) {
  const host = useRef(/** @type {HTMLElement | null} */ (null)), listener = useRef(onInput);
  const [editor, setEditor] = useState(/** @type {CodeEditor | null} */ (null)), [hasFailed, setFailed] = useState(false);
  listener.current = onInput;
  useEffect(() => {
    import("../../components/code-editor.js").then((module) => {
      const options = { label: file.Name, example: EXAMPLE, onInput: onInput && ((/** @type {string} */ text) => listener.current?.(text)) };
      if (host.current) setEditor(new module.CodeEditor(host.current, options));
    }, () => setFailed(true));
  }, []);
  useLayoutEffect(() => {
    if (!editor) return undefined;
    editors.set(editor, file.Name);
    return () => { editors.delete(editor); editor.destroy(); };
  }, [editor]);
  useLayoutEffect(() => editor?.setText(file.Text), [editor, file.Text]);
  useLayoutEffect(() => editor?.setErrors((errors ?? []).flatMap(({ File: name, Line: line, Text: text }) =>
    (name === file.Name && line ? [{ line, text }] : []))), [editor, errors]);
  if (hasFailed) return html`<${Notice} tone="warning" title="The editor could not be loaded">Reload the page. Your draft is kept.<//>`;
  return html`<div class="file-text-area" ref=${host}>${!editor && html`<${Loading} />`}</div>`;
}
