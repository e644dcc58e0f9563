// Shows what happens to tasks in the plan of a node's update, and during a drain.

import { Badge } from "../../components/status.js";
import { TaskLink } from "../../components/links.js";
import { Table } from "../../components/table.js";
import { Message } from "../../components/text.js";
import { capitalize } from "../../lib/format.js";
import { html } from "../../lib/html.js";

/** @import { Column } from "../../components/table.js" */
/** @import { Tone } from "../../types.js" */
/** @import { TaskRelocationOutcome, TaskRelocationRow } from "../../api-types.js" */

/** @type {Record<TaskRelocationOutcome, [label: string, tone: Tone]>} */
const OUTCOMES = {
  "blocked": ["cannot stop", "bad"],
  "unschedulable": ["nowhere to go", "bad"],
  "waits-for-volume": ["down with its volume", "warning"],
  "waits-for-budget": ["waits for budget", "busy"],
  "waits-for-replacement": ["waits for replacement", "busy"],
  "stopping": ["stopping", "busy"],
  "stops": ["stops", "idle"],
  "moves": ["moves", "good"],
  "starts": ["starts here", "good"],
  "stays": ["stays", "warning"],
};

/** @param {TaskRelocationRow} row */
const outcomeCell = ({ Outcome, Destination, Reason }) => html`
  <${Badge} tone=${OUTCOMES[Outcome][1]}>${OUTCOMES[Outcome][0]}<//>
  ${Destination && html` <span class="muted">${Outcome === "moves" ? "to" : "then on"}</span> <bdi>${Destination}</bdi>`}
  ${Reason && html`<div class="muted relocation-reason"><${Message} text=${capitalize(Reason)} /></div>`}`;

/** @param {{ label: string, tasks: TaskRelocationRow[], hasLinks?: boolean }} props */
export function RelocationTable({ label, tasks, hasLinks }) {
  /** @type {Column<TaskRelocationRow>[]} */
  const columns = [
    { label: "Task", cell: (row) => (hasLinks && row.TaskID ? html`<${TaskLink} name=${row.TaskID}>${row.Task}<//>` : html`<bdi>${row.Task}</bdi>`) },
    { label: "What happens", cell: outcomeCell },
  ];
  return html`<${Table} label=${label} columns=${columns} rows=${tasks} rowKey=${(/** @type {TaskRelocationRow} */ row) => row.TaskID ?? row.Task} />`;
}

/**
 * Counts the tasks by their outcome.
 * @param {{ tasks: TaskRelocationRow[] }} props
 */
export function RelocationCounts({ tasks }) {
  const counts = Object.entries(OUTCOMES).map(([outcome, [label, tone]]) => ({ label, tone, count: tasks.filter((it) => it.Outcome === outcome).length }));
  return html`<div class="row">${counts.map(({ label, tone, count }) => count > 0 && html`<${Badge} tone=${tone}>${label}: ${count}<//>`)}</div>`;
}
