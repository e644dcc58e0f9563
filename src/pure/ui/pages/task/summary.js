// The first tab of the task page.

import { TaskCharts } from "../../components/charts/panels.js";
import { Card, Columns, Facts } from "../../components/layout.js";
import { NodeLink, TaskLink } from "../../components/links.js";
import { Badge, StatusDot } from "../../components/status.js";
import { Table } from "../../components/table.js";
import { CopyButton, RelativeTime } from "../../components/text.js";
import { apiPath } from "../../lib/api.js";
import { capitalize, formatDuration, formatTime, shortImage } from "../../lib/format.js";
import { taskTone } from "../../lib/health.js";
import { html } from "../../lib/html.js";
import { useResource } from "../../lib/resource.js";
import { Checks, Containers, Mounts } from "./containers.js";
import { describeExit, hasEnded, StateBadge, stateLabel } from "./state.js";
import { TaskTrouble } from "./trouble.js";

/** @import { Column } from "../../components/table.js" */
/** @import { Resource } from "../../lib/resource.js" */
/** @import { Service, Tone } from "../../types.js" */
/** @import { TaskContainerState, TaskDetailsResponse, TaskSummary } from "../../api-types.js" */

/** @typedef {{ task: TaskDetailsResponse, service: Service | undefined }} TaskProps */

/** @param {TaskProps & { states: TaskContainerState[] }} props */
function Timeline({ task, service, states }) {
  const main = states.find((it) => it.Name === "")?.StartedAt;
  const ranFor = main && hasEnded(task) ? `after ${formatDuration(Date.parse(task.ChangedAt) - Date.parse(main))}` : "";
  /** @type {{ text: string, time: string, tone?: Tone, note?: string }[]} */
  const events = [
    { text: "Created", time: task.CreatedAt },
    ...states.flatMap(({ Name: name, StartedAt: time }) => (time ? { text: `${name || "Main container"} started`, time } : []))
      .sort((a, b) => Date.parse(a.time) - Date.parse(b.time)),
    { text: capitalize(stateLabel(task)), time: task.ChangedAt, tone: taskTone(task, service), note: ranFor },
    ...(task.StartsAt ? [{ text: "Next attempt", time: task.StartsAt }] : []),
  ];
  return html`
    <ol class="task-timeline">
      ${events.map(({ text, time, tone, note }) => html`
        <li>
          <span aria-hidden="true"><${StatusDot} tone=${tone ?? "idle"} /></span><span>${text} ${note}</span>
          <span class="muted"><${RelativeTime} time=${time} /></span><small class="muted">${formatTime(time)}</small>
        </li>`)}
    </ol>`;
}

/** @param {{ task: TaskDetailsResponse }} props */
const Details = ({ task }) => html`
  <${Facts} items=${[
    ["Node", task.Node ? html`<${NodeLink} name=${task.Node} />` : task.NodeID ? "removed" : "none yet"],
    ["Image", html`<code title=${task.Containers[0].Image}>${shortImage(task.Containers[0].Image)}</code>`],
    ["Version", html`${task.Version} ${task.Outdated && html`<${Badge}>outdated<//>`}`],
    ["Exit status", task.Exit && capitalize(describeExit(task.Exit))],
    ["Restarts", task.CrashLoop ?? (task.Restarts > 0 ? `${task.Restarts} in a row before this task` : "none")],
    ["Addresses", task.Addresses.length > 0 && task.Addresses.map((it) => html`<div><code>${it.Address}</code> <span class="muted">${it.Network}</span></div>`)],
    ["Devices", task.Devices.map((it) => `${it.Kind}=${it.Name}${it.Container ? ` (${it.Container})` : ""}`).join(", ")],
    ["Node ports", task.Ports.map((port) => `${port.PublishedPort}:${port.TargetPort}/${port.Protocol}`).join(", ")],
    ["ID", html`<span class="task-id"><code>${task.ID}</code><${CopyButton} text=${task.ID} label="Copy the task's ID" /></span>`],
  ]} />`;

/** @param {TaskProps} props */
function History({ task, service }) {
  /** @type {Column<TaskSummary>[]} */
  const columns = [
    { label: "Task", cell: (it) => (it.ID === task.ID ? html`<strong>this task</strong>` : html`<${TaskLink} name=${it.ID}><code>${it.ID.slice(0, 12)}</code><//>`) },
    { label: "State", cell: (it) => html`<${StateBadge} task=${it} service=${service} />` },
    { label: "Reason", cell: (it) => it.Eviction ?? (it.Exit && it.State !== "shutdown" ? describeExit(it.Exit) : it.Error) },
    { label: "Node", isSecondary: true, cell: (it) => it.Node },
    { label: "Version", isSecondary: true, isNumeric: true, cell: (it) => it.Version },
    { label: "Created", isSecondary: true, cell: (it) => html`<${RelativeTime} time=${it.CreatedAt} />` },
  ];
  return task.History.length > 1 && html`
    <${Card} title="Tasks of this replica">
      <${Table} label="Tasks of this replica" columns=${columns} rows=${task.History} rowKey=${(/** @type {TaskSummary} */ it) => it.ID} />
    <//>`;
}

/** @param {TaskProps} props */
export function TaskSummaryTab({ task, service }) {
  /** @type {Resource<TaskContainerState[]>} */
  const states = useResource(apiPath`/x/v1/tasks/${task.ID}/containers`, {}, { refreshOn: task.ChangedAt });
  const hasRun = task.Exit !== null || ["starting", "running"].includes(task.State);
  return html`
    <${TaskTrouble} task=${task} service=${service} />
    <${Columns} hasAside>
      <div class="stacked">
        <${Containers} task=${task} states=${states} />
        <${Checks} task=${task} states=${states.data ?? []} />
        ${hasRun && html`<${TaskCharts} task=${task.ID} />`}
        <${Mounts} task=${task} />
        <${History} task=${task} service=${service} />
      </div>
      <div class="stacked">
        <${Card} title="Details"><${Details} task=${task} /><//>
        <${Card} title="Timeline"><${Timeline} task=${task} service=${service} states=${states.data ?? []} /><//>
      </div>
    <//>`;
}
