// The sections of a node's page: resources, tasks, volumes and labels.

import { ActionButton } from "../../components/action.js";
import { FilterCheckbox } from "../../components/form.js";
import { Card, Loaded, Stat } from "../../components/layout.js";
import { TaskLink, VolumeLink } from "../../components/links.js";
import { Badge, Meter, StatusDot } from "../../components/status.js";
import { Table } from "../../components/table.js";
import { Message, RelativeTime } from "../../components/text.js";
import { taskName, useCluster } from "../../lib/cluster.js";
import { compareNames, formatBytes, formatCores, formatPercent } from "../../lib/format.js";
import { taskTone, toneRank } from "../../lib/health.js";
import { html, useMemo } from "../../lib/html.js";
import { useQueryParameter } from "../../lib/router.js";
import { nodeDenial } from "../../lib/session.js";
import { CopyKind, CopyStateBadge, Replicas, copyTone, troubledFirst } from "../volume/copies.js";
import { addLabelAction, removeLabelAction } from "./actions.js";
import { usedBytes } from "./summary.js";

/** @import { Column } from "../../components/table.js" */
/** @import { Task, Tone } from "../../types.js" */
/** @import { ApiVolume, NodeDetailsResponse, NodeFileSystemSpace } from "../../api-types.js" */

/** @param {{ label: string, used: number | undefined, reserved: number, capacity: number, format: (amount: number) => string }} props */
const ResourceStat = ({ label, used, reserved, capacity, format }) => html`
  <${Stat} label=${label} value=${used === undefined ? "–" : formatPercent(used, capacity)}>
    <span class="node-meters">
      <span>Used</span>
      <${Meter} label=${`${label} used`} value=${used ?? 0} capacity=${capacity} /><span>${used === undefined ? "unknown" : format(used)}</span>
      <span>Reserved</span>
      <${Meter} label=${`${label} reserved by tasks`} value=${reserved} capacity=${capacity} /><span>${reserved > 0 ? format(reserved) : "none"}</span>
    </span>
    The host has ${format(capacity)}
  <//>`;

/** @param {{ disks: [NodeFileSystemSpace, ...NodeFileSystemSpace[]] }} props The directories on one file system. */
function DiskStat({ disks }) {
  const [disk] = disks, contents = disks.flatMap(({ Kind }) => (Kind ? [Kind] : []));
  const label = contents.length > 0 ? `Disk: ${contents.join(", ")}` : "Fullest disk";
  return html`
    <${Stat} label=${label} value=${formatPercent(usedBytes(disk), disk.SizeBytes)}>
      <span class="node-meters">
        <span>Used</span><${Meter} label=${label} value=${usedBytes(disk)} capacity=${disk.SizeBytes} /><span>${formatBytes(usedBytes(disk))}</span>
      </span>
      ${formatBytes(disk.FreeBytes)} free of ${formatBytes(disk.SizeBytes)}
    <//>`;
}

/** @param {{ node: NodeDetailsResponse }} props */
export function ResourceStats({ node: { Used: used, Reserved: reserved, Capacity: capacity, Disks: disks } }) {
  // The directories are measured one after the other, so the free space of one file system may differ a little between them.
  /** @type {(a: NodeFileSystemSpace, b: NodeFileSystemSpace) => boolean} */
  const looksSame = (a, b) => a.SizeBytes === b.SizeBytes && Math.abs(a.FreeBytes - b.FreeBytes) < a.SizeBytes / 1000;
  const fileSystems = disks.filter((disk) => disks.find((other) => looksSame(disk, other)) === disk);
  return html`
    <div class="stats node-stats">
      <${ResourceStat} label="CPU" used=${used?.NanoCPUs} reserved=${reserved.NanoCPUs} capacity=${capacity.NanoCPUs} format=${formatCores} />
      <${ResourceStat} label="Memory" used=${used?.MemoryBytes} reserved=${reserved.MemoryBytes} capacity=${capacity.MemoryBytes} format=${formatBytes} />
      ${fileSystems.map((disk) => html`<${DiskStat} disks=${disks.filter((other) => looksSame(disk, other))} />`)}
    </div>`;
}

/** @typedef {{ task: Task, name: string, tone: Tone, state: string }} TaskRow */

/** @type {Column<TaskRow>[]} */
const TASK_COLUMNS = [
  { label: "Task", cell: ({ task, name, tone }) => html`<${StatusDot} tone=${tone} /><${TaskLink} name=${task.ID}>${name}<//>`, sortBy: (row) => row.name },
  {
    label: "State",
    cell: ({ task, state }) => html`${state}${task.Error && html`<div class="muted"><${Message} text=${task.Error} /></div>`}`,
    sortBy: (row) => row.state,
  },
  { label: "Since", cell: ({ task }) => task.At > 0 && html`<${RelativeTime} time=${task.At} />`, sortBy: (row) => -row.task.At, isSecondary: true },
];

/** @param {{ node: NodeDetailsResponse }} props */
export function NodeTasks({ node }) {
  const state = useCluster(), [showsEnded] = useQueryParameter("ended");
  const rows = useMemo(() => [...state.tasks.values()]
    .filter((task) => task.Node === node.ID && (task.Live || showsEnded) && state.services.has(task.Service))
    .map((task) => ({
      task,
      name: taskName(state, task),
      tone: taskTone(task, state.services.get(task.Service)),
      state: `${node.State === "down" && task.Live ? "last seen " : ""}${task.Paused ? "paused" : task.State}`,
    }))
    .sort((a, b) => toneRank(a.tone) - toneRank(b.tone) || compareNames(a.name, b.name)), [state, node.ID, node.State, showsEnded]);
  return html`
    <${Card} title="Tasks" actions=${html`<${FilterCheckbox} label="Show ended tasks" parameter="ended" />`}>
      <${Table} label="Tasks" columns=${TASK_COLUMNS} rows=${rows} rowKey=${(/** @type {TaskRow} */ row) => row.task.ID}
        empty=${html`<p class="muted">No task runs on this node.</p>`} />
    <//>`;
}

/** @type {Column<ApiVolume>[]} */
const VOLUME_COLUMNS = [
  { label: "Volume", cell: (copy) => html`<${StatusDot} tone=${copyTone(copy)} /><${VolumeLink} name=${copy.Name} />`, sortBy: (copy) => copy.Name },
  { label: "State", cell: (copy) => html`<${CopyStateBadge} copy=${copy} />` },
  { label: "Copy", cell: (copy) => html`<${CopyKind} copy=${copy} />`, isSecondary: true },
  { label: "Data of", cell: (copy) => html`<${Replicas} names=${copy.Services} />`, isSecondary: true },
];

/** @param {{ resource: import("../../lib/resource.js").Resource<ApiVolume[]> }} props */
export function NodeVolumes({ resource }) {
  return html`
    <${Card} title="Volumes">
      <${Loaded} resource=${resource}>${(/** @type {ApiVolume[]} */ copies) => html`
        <${Table} label="Volumes" columns=${VOLUME_COLUMNS} rows=${troubledFirst(copies)} rowKey=${(/** @type {ApiVolume} */ copy) => copy.Name}
          empty=${html`<p class="muted">No volume is on this node.</p>`} />`}<//>
    <//>`;
}

/** @param {{ node: NodeDetailsResponse }} props */
export function NodeLabels({ node }) {
  const labels = Object.entries(node.Labels);
  return html`
    <${Card} title="Labels" actions=${html`<${ActionButton} disabledReason=${nodeDenial(node)} action=${() => addLabelAction(node)}>Add label<//>`}>
      ${labels.length === 0 && html`<p class="muted">None. With a label such as <code>zone=a</code>, services can choose this node by <code>node.labels.zone==a</code>.</p>`}
      ${labels.map(([key, value]) => html`
        <div class="node-label" key=${key}>
          <${Badge}><bdi>${key}=${value}</bdi><//>
          ${node.RemovableLabels.includes(key) && html`
            <${ActionButton} kind="quiet" label=${`Remove the label ${key}`} action=${() => removeLabelAction(node, key)}>Remove<//>`}
        </div>`)}
    <//>`;
}
