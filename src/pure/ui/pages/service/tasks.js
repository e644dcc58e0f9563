// The tasks of a service, or the instances of an external one.

import { FilterCheckbox } from "../../components/form.js";
import { Card, EmptyState } from "../../components/layout.js";
import { NodeLink, TaskLink } from "../../components/links.js";
import { Badge } from "../../components/status.js";
import { Table } from "../../components/table.js";
import { Message, RelativeTime } from "../../components/text.js";
import { command } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useQueryParameter } from "../../lib/router.js";

/** @import { Column } from "../../components/table.js" */
/** @import { Service, Tone } from "../../types.js" */
/** @import { ClusterOverviewExternalInstance, ServiceDetailResponse, ServiceTaskRow } from "../../api-types.js" */

/** The number of ended tasks that are listed until the user asks for all. */
const RECENT_ENDED_TASKS = 5;

/**
 * @param {ServiceTaskRow} task
 * @param {Set<string>} currentFailures The IDs of the failures that no later task has overcome. Older ones are grey.
 * @returns {[Tone, string]}
 */
function stateOfTask(task, currentFailures) {
  switch (task.Role) {
    case "serving": return ["good", "running"];
    case "paused": return ["idle", "paused"];
    case "unreachable": return ["warning", "unreachable"];
    case "ended": return [currentFailures.has(task.ID) ? "bad" : "idle", task.State === "running" ? "stopping" : task.State];
    default: return [task.Error ? "warning" : "busy", { running: "not ready", ready: "waiting" }[task.State] ?? task.State];
  }
}

/** @param {{ service: Service, detail: ServiceDetailResponse }} props */
function NoTasks({ service, detail }) {
  if (detail.Cron) return html`<${EmptyState} title="No tasks yet">Each run has tasks of its own.<//>`;
  if (detail.Actions.includes("start")) {
    return html`<${EmptyState} title="The service is stopped" command=${command("service", "start", service.Name)}>It keeps its configuration and its volumes.<//>`;
  }
  return html`<${EmptyState} title="No tasks">${service.Mode.startsWith("global") && "No node matches the service's placement."}<//>`;
}

/** @param {{ service: Service, detail: ServiceDetailResponse, offersPlacement: boolean }} props */
export function Tasks({ service, detail, offersPlacement }) {
  const [showsAll] = useQueryParameter("ended");
  const currentFailures = new Set(detail.Condition.FailedTasks);
  const live = detail.Tasks.filter((task) => task.Role !== "ended"), listed = live.length + RECENT_ENDED_TASKS;
  /** @type {(Column<ServiceTaskRow> | false)[]} */
  const columns = [
    {
      label: "Task", sortBy: (task) => task.Name,
      cell: (task) => html`<${TaskLink} name=${task.ID}>${task.Name}<//> ${task.Outdated && !service.Completed && html`<${Badge}>old version<//>`}`,
    },
    detail.Cron !== null && { label: "Run", isNumeric: true, cell: (task) => task.Run },
    {
      label: "State", sortBy: (task) => task.State,
      cell: (task) => {
        const [tone, label] = stateOfTask(task, currentFailures);
        return html`<${Badge} tone=${tone}>${label}<//>${task.Error && html`<div class="muted service-problem"><${Message} text=${task.Error} /></div>`}`;
      },
    },
    { label: "Node", sortBy: (task) => task.Node ?? "", cell: (task) => task.Node && html`<${NodeLink} name=${task.Node} />` },
    { label: "Since", isSecondary: true, sortBy: (task) => Date.parse(task.Since), cell: (task) => html`<${RelativeTime} time=${task.Since} />` },
  ];
  const options = html`
    ${detail.Tasks.length > listed && html`<${FilterCheckbox} label=${`All ${detail.Tasks.length - live.length} ended tasks`} parameter="ended" />`}
    ${offersPlacement && html`<${FilterCheckbox} label="Explain placement" parameter="placement" />`}`;
  return html`
    <${Card} title="Tasks" actions=${options}>
      <${Table} label="Tasks" columns=${columns} rows=${showsAll ? detail.Tasks : detail.Tasks.slice(0, listed)}
        rowKey=${(/** @type {ServiceTaskRow} */ task) => task.ID} empty=${html`<${NoTasks} service=${service} detail=${detail} />`} />
    <//>`;
}

/** @type {Record<string, Tone>} */
const INSTANCE_TONES = { healthy: "good", unhealthy: "bad" };
/** @type {Column<ServiceDetailResponse["Instances"][number]>[]} */
const INSTANCE_COLUMNS = [
  { label: "Address", cell: (instance) => html`<code>${instance.Address}</code>` },
  { label: "Health", cell: (instance) => html`<${Badge} tone=${INSTANCE_TONES[instance.Health] ?? "busy"}>${instance.Health}<//>` },
  { label: "Last check", cell: (instance) => instance.Message },
];

/** @param {{ detail: ServiceDetailResponse }} props */
export const Instances = ({ detail }) => html`
  <${Card} title="Instances">
    <p class="muted">This service runs outside the cluster. Tasks reach its healthy instances by the name <code>${detail.Name}</code>.</p>
    <${Table} label="Instances" columns=${INSTANCE_COLUMNS} rows=${detail.Instances} rowKey=${(/** @type {ClusterOverviewExternalInstance} */ instance) => instance.Address} />
  <//>`;
