// The page of one task: `#/tasks/ID`, `/logs` and `/terminal`. A replica's name, such as `web.2`, stands for its newest task.

import { Card, EmptyState, Loaded, Notice, Page, Tabs } from "../../components/layout.js";
import { NodeLink, TaskLink } from "../../components/links.js";
import { LogViewer } from "../../components/logs/viewer.js";
import { apiPath } from "../../lib/api.js";
import { useCluster } from "../../lib/cluster.js";
import { shortImage } from "../../lib/format.js";
import { html, useRef } from "../../lib/html.js";
import { useResource } from "../../lib/resource.js";
import { href } from "../../lib/router.js";
import { serviceDenial } from "../../lib/session.js";
import { TaskActions } from "./actions.js";
import { StateBadge } from "./state.js";
import { TaskSummaryTab } from "./summary.js";
import { TaskTerminal } from "./terminal.js";

/** @import { Resource } from "../../lib/resource.js" */
/** @import { TaskDetailsResponse } from "../../api-types.js" */

/**
 * @param {TaskDetailsResponse | undefined} task
 * @returns {[string, string][]}
 */
function parentsOf(task) {
  if (!task) return [["Services", "#/services"]];
  return [task.Stack ? [task.Stack, href(["stacks", task.Stack])] : ["Services", "#/services"], [task.Service, href(["services", task.Service])]];
}

/** @param {{ reference: string, known: TaskDetailsResponse | undefined }} props `known` is the task as it was last seen on this page. */
function RemovedTask({ reference, known }) {
  const { services } = useCluster();
  const service = [...services.values()].find((it) => it.ID === known?.ServiceID || reference.startsWith(`${it.Name}.`));
  return html`
    <${Card}>
      <${EmptyState} icon="service" title="This task does not exist any more, or never did">
        <p>The cluster keeps only the last few tasks of each replica, and removes them when their service is scaled down or removed.</p>
        <p>
          ${service ? html`<a href=${href(["services", service.Name])}>See the current tasks of ${service.Name}</a>` : html`<a href="#/services">Find its service</a>`}
          ${" or "}<a href="#/activity">look at the recent activity</a>.
        </p>
      <//>
    <//>`;
}

/** @param {{ task: TaskDetailsResponse }} props */
function Successor({ task }) {
  const [newest] = task.History;
  return !task.Live && newest.ID !== task.ID && html`
    <${Notice} title="A newer task has replaced this one" actions=${html`<${TaskLink} name=${newest.ID}>Open the current task<//>`} />`;
}

/** @param {import("../../types.js").PageProps} props */
export default function TaskPage({ path: [reference, tab = ""] }) {
  const { services, tasks } = useCluster();
  const last = useRef(/** @type {TaskDetailsResponse | undefined} */ (undefined)), hasShownTerminal = useRef(false);
  // A service's row changes with each of its tasks, so it also announces this task's successor.
  const refreshOn = services.get(last.current?.ServiceID ?? "") ?? tasks.get(reference);
  /** @type {Resource<TaskDetailsResponse>} */
  const resource = useResource(apiPath`/x/v1/tasks/${reference}`, {}, { refreshOn });
  const task = resource.data, known = last.current = task ?? last.current, service = services.get(known?.ServiceID ?? "");
  hasShownTerminal.current ||= tab === "terminal";
  const isRemoved = resource.error?.status === 404;
  const subtitle = task && html`${shortImage(task.Containers[0].Image)}${task.Node && html` on <${NodeLink} name=${task.Node} />`}`;
  // The terminal stays mounted, so that its session survives a look at the other tabs, and its output the removal of the task.
  return html`
    <${Page} title=${known?.Name ?? "Task"} parents=${parentsOf(known)} subtitle=${subtitle}
      status=${task && html`<${StateBadge} task=${task} service=${service} />`}
      actions=${task && html`<${TaskActions} task=${task} denial=${serviceDenial(service)} />`}>
      ${isRemoved ? html`<${RemovedTask} reference=${reference} known=${known} />` : html`
        <${Loaded} resource=${resource}>${(/** @type {TaskDetailsResponse} */ current) => html`
          <${Tabs} base=${["tasks", reference]} current=${tab} tabs=${[["", "Summary"], ["logs", "Logs"], ["terminal", "Terminal"]]} />
          <${Successor} task=${current} />
          ${tab === "logs" ? html`<${LogViewer} task=${current.ID} />` : tab !== "terminal" && html`<${TaskSummaryTab} task=${current} service=${service} />`}`}
        <//>`}
      ${known && hasShownTerminal.current && html`<div key="terminal" hidden=${tab !== "terminal"}><${TaskTerminal} task=${known} /></div>`}
    <//>`;
}
