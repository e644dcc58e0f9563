// The map of all tasks by node. Preact renders the nodes; the tasks, of which there may be thousands, are drawn by task-cells.js.

import { sortedByName, taskName, useCluster } from "../lib/cluster.js";
import { formatBytes, formatCores, formatPercent, plural } from "../lib/format.js";
import { isFailing, nodeHealth, nodeTone, taskTone } from "../lib/health.js";
import { html, useEffect, useLayoutEffect, useMemo, useRef, useState } from "../lib/html.js";
import { useResource } from "../lib/resource.js";
import { href } from "../lib/router.js";
import { Store, useStore } from "../lib/store.js";
import { EmptyState } from "./layout.js";
import { NodeLink } from "./links.js";
import { Badge, Meter, StatusDot } from "./status.js";
import { cancelDrawing, cellOf, drawCells, highlightService, moveFocus } from "./task-cells.js";

/** @import { Cluster } from "../lib/cluster.js" */
/** @import { Resource } from "../lib/resource.js" */
/** @import { UsageReading, UsageResponse } from "../api-types.js" */
/** @import { ClusterNode, Service, Task, Tone } from "../types.js" */
/** @import { Density, TaskCell } from "./task-cells.js" */

/** The agents' own sampling interval. */
const USAGE_INTERVAL_MS = 10000;
/** @type {[Tone, string][]} */
const LEGEND = [["good", "running"], ["busy", "starting"], ["warning", "not ready"], ["bad", "failing"], ["idle", "paused"]];
/** @type {Record<string, Tone>} */
const ENDPOINT_TONES = { healthy: "good", starting: "busy" };

/** @param {Service} service */
const nameInStack = ({ Name: name, Stack: stack }) => (stack && name.startsWith(`${stack}_`) ? name.slice(stack.length + 1) : name);

/**
 * @param {Cluster} state
 * @param {Task[]} tasks
 * @param {boolean} omitsStack
 * @returns {TaskCell[]}
 */
const taskCells = (state, tasks, omitsStack) => tasks.flatMap((task) => {
  const service = state.services.get(task.Service);
  // A task that waits for its restart has no error of its own.
  const reason = task.Error || (service && isFailing(service) && task.State !== "running" ? service.Reason : "");
  return !service ? [] : {
    key: task.ID, service: service.ID, href: `#/tasks/${task.ID}`, tone: taskTone(task, service), name: taskName(state, task),
    text: `${omitsStack ? nameInStack(service) : service.Name}${task.Slot === null ? "" : `.${task.Slot}`}`,
    state: `${task.Paused ? "paused" : task.State}${reason && ` (${reason})`}`,
  };
});

/**
 * @param {Service[]} services
 * @returns {TaskCell[]}
 */
const endpointCells = (services) => services.flatMap((service) => service.Instances.map(({ Address: address, Health: health, Message: message }) => ({
  key: `${service.ID} ${address}`, service: service.ID, href: href(["services", service.Name]), tone: ENDPOINT_TONES[health] ?? "bad",
  name: `${service.Name} ${address}`, text: `${service.Name} ${address}`, state: `${health}${message && ` (${message})`}`,
})));

/**
 * Returns the live tasks by the ID of their node, which is empty for pending tasks.
 * @param {Cluster} state
 * @param {string | undefined} stack
 */
function tasksByNode({ services, tasks }, stack) {
  /** @type {Map<string, Task[]>} */
  const groups = new Map();
  for (const task of tasks.values()) {
    const service = task.Live ? services.get(task.Service) : undefined;
    if (!service || (stack && service.Stack !== stack)) continue;
    const group = groups.get(task.Node ?? "");
    if (group) group.push(task);
    else groups.set(task.Node ?? "", [task]);
  }
  return groups;
}

/**
 * @param {number} nodeCount
 * @param {number[]} taskCounts
 * @returns {Density}
 */
function chooseDensity(nodeCount, taskCounts) {
  const largest = Math.max(0, ...taskCounts), total = taskCounts.reduce((sum, count) => sum + count, 0);
  if (nodeCount > 20 || largest > 40 || total > 600) return "dots";
  return largest > 12 ? "cells" : "names";
}

/** @param {{ label: string, density: Density, cells: () => TaskCell[] }} props `cells` is called in the frame that draws them. */
function Cells({ label, density, cells }) {
  const container = useRef(/** @type {HTMLElement | null} */ (null));
  useLayoutEffect(() => { if (container.current) drawCells(container.current, density, cells); });
  useEffect(() => {
    const element = container.current;
    return () => { if (element) cancelDrawing(element); };
  }, []);
  return html`<div ref=${container} class="task-cells" role="group" aria-label="${label}; the arrow keys move between them"></div>`;
}

/** @param {{ node: ClusterNode, used: UsageReading | undefined }} props */
const NodeHeader = ({ node, used }) => useMemo(() => html`
  <div class="task-group-header">
    <${StatusDot} tone=${nodeTone(node)} /><strong><${NodeLink} name=${node.Name} /></strong>
    ${nodeHealth(node).Label !== "ready" ? html`<${Badge} tone=${nodeTone(node)}>${nodeHealth(node).Label}<//>`
      : html`<span class="muted">${node.Manager ? "manager" : "worker"}</span>`}
  </div>
  ${used && html`
    <div class="task-group-usage muted">
      ${/** @type {const} */ ([["CPU", "NanoCPUs"], ["Memory", "MemoryBytes"]]).map(([label, resource]) => html`
        <span>${label}</span>
        <${Meter} label="${label} of ${node.Name}" value=${used[resource]} capacity=${node[resource]}>${formatPercent(used[resource], node[resource])}<//>`)}
    </div>`}`, [node, used]);

/**
 * The description of the task under the pointer or with the focus, or else the legend.
 * @param {{ inspected: Store<TaskCell | undefined>, usage: UsageResponse | undefined }} props
 */
function Caption({ inspected, usage }) {
  const cell = useStore(inspected), used = cell && usage?.Tasks.find((task) => task.ID === cell.key)?.Usage.at(-1);
  return html`
    <div class="task-map-caption muted" aria-hidden="true">
      ${cell ? html`
        <span>
          <${StatusDot} tone=${cell.tone} /><strong><bdi>${cell.name}</bdi></strong> ${cell.state}
          ${used && ` · ${formatCores(used.NanoCPUs)} · ${formatBytes(used.MemoryBytes)}`}
        </span>` : LEGEND.map(([tone, label]) => html`<span><${StatusDot} tone=${tone} />${label}</span>`)}
    </div>`;
}

/** @param {{ stack?: string }} props With a stack, only its tasks and their nodes are shown. */
export function TaskMap({ stack }) {
  const state = useCluster();
  /** @type {Resource<UsageResponse>} */
  const { data: usage } = useResource("/x/v1/usage", {}, { intervalMs: USAGE_INTERVAL_MS });
  const [inspected] = useState(() => new Store(/** @type {TaskCell | undefined} */ (undefined)));
  const groups = useMemo(() => tasksByNode(state, stack), [state.tasks, state.services, stack]);
  const nodes = useMemo(() => sortedByName(state.nodes.values()), [state.nodes]).filter((node) => !stack || groups.has(node.ID));
  const nodeUsage = useMemo(() => new Map(usage?.Nodes.map((node) => [node.ID, node.Usage.at(-1)])), [usage]);
  const external = [...state.services.values()].filter((service) => service.Instances.length > 0 && (!stack || service.Stack === stack));
  const pending = groups.get("") ?? [];
  if (nodes.length + pending.length + external.length === 0) return html`<${EmptyState} icon="node" title="No tasks are running" />`;

  const density = chooseDensity(nodes.length, [...groups.values()].map((tasks) => tasks.length));
  /** @param {Task[]} tasks */
  const cellsOf = (tasks) => () => taskCells(state, tasks, Boolean(stack) || density === "cells");
  /** @param {Event} event */
  const inspect = (event) => {
    const isLeaving = event.type === "pointerleave" || event.type === "focusout";
    const target = /** @type {Element} */ (event.target), cell = isLeaving ? undefined : cellOf(target);
    // The highlight stays in the gaps between cells, or it would flicker.
    if (!isLeaving && target.matches(".task-cells")) return;
    highlightService(/** @type {HTMLElement} */ (event.currentTarget), cell?.service);
    inspected.set(cell);
  };
  return html`
    <div class="task-map" data-density=${density} onKeyDown=${moveFocus}
      onPointerOver=${inspect} onPointerLeave=${inspect} onFocusIn=${inspect} onFocusOut=${inspect}>
      <div class="task-groups">
        ${nodes.map((node) => html`
          <div key=${node.ID} class="task-group">
            <${NodeHeader} node=${node} used=${nodeUsage.get(node.ID)} />
            <${Cells} label="Tasks on ${node.Name}" density=${density} cells=${cellsOf(groups.get(node.ID) ?? [])} />
          </div>`)}
        ${pending.length > 0 && html`
          <div key="pending" class="task-group without-node pending">
            <div class="task-group-header"><strong>Waiting for a node</strong><span class="muted">${plural(pending.length, "task")}</span></div>
            <${Cells} label="Tasks without a node" density=${density} cells=${cellsOf(pending)} />
          </div>`}
        ${external.length > 0 && html`
          <div key="external" class="task-group without-node">
            <div class="task-group-header"><strong>Outside the cluster</strong></div>
            <${Cells} label="External endpoints" density=${density} cells=${() => endpointCells(external)} />
          </div>`}
      </div>
      <${Caption} inspected=${inspected} usage=${usage} />
    </div>`;
}
