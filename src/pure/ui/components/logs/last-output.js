// The last lines of one task, which mostly say why it has failed.

import { messageOf, readStream } from "../../lib/api.js";
import { useCluster } from "../../lib/cluster.js";
import { html, useEffect, useState } from "../../lib/html.js";
import { CodeBlock, Message } from "../text.js";
import { parseAnsi } from "./ansi.js";
import { LOGS_PATH } from "./session.js";

/** @import { LogEvent } from "../../api-types.js" */
/** @import { LogLine } from "./types.js" */

/** The number of characters after which a line is cut, so that one line cannot fill the page. */
const MAX_LINE_LENGTH = 400;

/** @param {{ line: LogLine }} props */
function OutputLine({ line: { Container, Text } }) {
  const parts = parseAnsi(Text.length > MAX_LINE_LENGTH ? `${Text.slice(0, MAX_LINE_LENGTH)}…` : Text);
  return html`
    <span class="log-text">
      ${Container && html`<span class="muted">${Container}: </span>`}${parts.map(({ text, classes }) => html`<span class=${classes}>${text}</span>`)}
    </span>`;
}

/**
 * The last lines of a task and its sidecars. They are read again when the task's state changes.
 * @param {{ task: string, lines?: number }} props The task's ID, and the number of lines.
 */
export function LastOutput({ task, lines = 5 }) {
  const { tasks, nodes } = useCluster(), known = tasks.get(task);
  const [result, setResult] = useState(/** @type {{ task: string, events: LogEvent[], error: string } | null} */ (null));
  useEffect(() => {
    const request = new AbortController(), events = /** @type {LogEvent[]} */ ([]);
    readStream(LOGS_PATH, { task, tail: lines }, (more) => events.push(...more), request.signal)
      .then(() => "", messageOf)
      .then((error) => { if (!request.signal.aborted) setResult({ task, events, error }); });
    return () => request.abort();
  }, [task, lines, known?.State, nodes.get(known?.Node ?? "")?.State]);

  if (result?.task !== task) return html`<p class="muted">Reading the last output…</p>`;
  const output = result.events.filter((event) => event.Event === "line");
  const problem = result.error || result.events.find((event) => "Message" in event)?.Message;
  return html`
    <div class="last-output">
      ${output.length > 0 && html`<${CodeBlock} label="Last output">${output.map((line) => html`<${OutputLine} line=${line} />`)}<//>`}
      ${problem && html`<p class="muted"><${Message} text=${problem} /></p>`}
      ${!problem && output.length === 0 && html`<p class="muted">The task has written no output.</p>`}
    </div>`;
}
