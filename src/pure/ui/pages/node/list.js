// The list of all nodes, with the troubled ones first.

import { FilterCheckbox, FilterInput, FilterSegments, useFilter } from "../../components/form.js";
import { Card, Loaded, Page } from "../../components/layout.js";
import { NodeLink } from "../../components/links.js";
import { Badge, Meter, StatusDot } from "../../components/status.js";
import { Table } from "../../components/table.js";
import { CommandLine } from "../../components/text.js";
import { alarmTone } from "../../components/alarm.js";
import { useCluster } from "../../lib/cluster.js";
import { command, compareNames, formatPercent, plural } from "../../lib/format.js";
import { isTroubled, nodeHealth, nodeTone, toneRank } from "../../lib/health.js";
import { html, useMemo } from "../../lib/html.js";
import { useResource } from "../../lib/resource.js";
import { useQueryParameter } from "../../lib/router.js";
import { may } from "../../lib/session.js";
import { NodeStateBadge, nodeReference, roleOf, usedBytes } from "./summary.js";

/** @import { Column } from "../../components/table.js" */
/** @import { NodeSummary } from "../../api-types.js" */

/** Each request asks every node for its usage. */
const USAGE_INTERVAL_MS = 10000;

/**
 * Returns a column that shows how much of a capacity is used.
 * @param {string} label
 * @param {(node: NodeSummary) => [used: number, capacity: number] | null | undefined} amounts
 * @returns {Column<NodeSummary>}
 */
function usageColumn(label, amounts) {
  /** @param {NodeSummary} node */
  const cell = (node) => {
    const [used, capacity] = amounts(node) ?? [];
    if (used === undefined || !capacity) return html`<span class="muted">–</span>`;
    return html`<${Meter} label=${`${label} of ${node.Name}`} value=${used} capacity=${capacity}><span class="node-share">${formatPercent(used, capacity)}</span><//>`;
  };
  /** @param {NodeSummary} node */
  const sortBy = (node) => {
    const [used, capacity] = amounts(node) ?? [-1, 1];
    return used / (capacity || 1);
  };
  return { label, cell, sortBy, isSecondary: true };
}

/** @param {NodeSummary} node */
function fullestDisk(node) {
  const [disk] = [...node.Disks].sort((a, b) => a.FreeBytes / a.SizeBytes - b.FreeBytes / b.SizeBytes);
  return disk && /** @type {[number, number]} */ ([usedBytes(disk), disk.SizeBytes]);
}

/** @param {NodeSummary} node */
function nameCell(node) {
  const reference = nodeReference(node.ID);
  return html`
    <${StatusDot} tone=${nodeTone(node)} /><${NodeLink} name=${reference}>${node.Name}<//>
    ${reference !== node.Name && html` <span class="muted mono">${node.ID.slice(0, 12)}</span>`}`;
}

/** @type {Column<NodeSummary>[]} */
const COLUMNS = [
  { label: "Node", cell: nameCell, sortBy: (node) => node.Name },
  {
    label: "State",
    cell: (node) => html`
      <div class="row">
        <${NodeStateBadge} node=${node} />
        ${nodeHealth(node).Alarms.filter((alarm) => alarm.Name !== "node-down").map((alarm) => html`<${Badge} tone=${alarmTone(alarm)}>${alarm.Name}<//>`)}
      </div>`,
    sortBy: (node) => toneRank(nodeTone(node)),
  },
  { label: "Role", cell: roleOf, sortBy: roleOf },
  usageColumn("CPU", (node) => node.Used && [node.Used.NanoCPUs, node.Capacity.NanoCPUs]),
  usageColumn("Memory", (node) => node.Used && [node.Used.MemoryBytes, node.Capacity.MemoryBytes]),
  usageColumn("Disk", fullestDisk),
  { label: "Tasks", cell: (node) => node.RunningTasks, sortBy: (node) => node.RunningTasks, isNumeric: true },
  { label: "Address", cell: (node) => node.Addr, sortBy: (node) => node.Addr ?? "", isSecondary: true },
  { label: "Release", cell: (node) => node.Release, sortBy: (node) => node.Release, isSecondary: true },
];

/** @param {{ nodes: NodeSummary[] }} props */
function NodeTable({ nodes }) {
  const matches = useFilter(), [role] = useQueryParameter("role"), [onlyTroubled] = useQueryParameter("troubled");
  const live = useCluster().nodes;
  const sorted = useMemo(() => {
    // Paused and drained nodes come between the troubled and the healthy ones.
    const ranked = nodes.map((node) => ({ node, tone: nodeTone(node) }))
      .map(({ node, tone }) => ({ node, tone, rank: toneRank(!isTroubled(tone) && node.Availability !== "active" ? "busy" : tone) }));
    return ranked.sort((a, b) => a.rank - b.rank || compareNames(a.node.Name, b.node.Name));
  }, [nodes, live]);
  /** @param {NodeSummary} node */
  const labelsOf = (node) => Object.entries(live.get(node.ID)?.Labels ?? {}).map(([key, value]) => `${key}=${value}`);
  const rows = sorted.filter(({ node, tone }) =>
    (!role || node.Role === role) && (!onlyTroubled || isTroubled(tone)) && matches(node.Name, node.ID, node.Addr, node.Release, ...labelsOf(node)));
  return html`
    <${Card}>
      <${Table} label="Nodes" columns=${COLUMNS} rows=${rows.map(({ node }) => node)} rowKey=${(/** @type {NodeSummary} */ node) => node.ID}
        empty=${html`<p class="muted">No node matches.</p>`} />
    <//>`;
}

/** The join token is never requested: the command prints it for those who may see it. */
const AddNodeHelp = () => html`
  <${Card} title="Add a node">
    <p class="muted">${may("administer") ? "Install" : "An admin installs"} swarm on a host over SSH, which also joins the host:</p>
    <${CommandLine} command=${command("node", "add", "ssh://root@HOST")} />
    <p class="muted">For a host that already runs swarm, this prints the command to run there, with the secret join token:</p>
    <${CommandLine} command=${command("join-token", "worker")} />
  <//>`;

export default function NodeListPage() {
  const { nodes } = useCluster();
  const resource = useResource("/x/v1/nodes", {}, { intervalMs: USAGE_INTERVAL_MS, refreshOn: useStates(nodes) });
  const all = [...nodes.values()], ready = all.filter((node) => node.State === "ready").length;
  return html`
    <${Page} title="Nodes" subtitle=${`${ready} of ${plural(all.length, "node")} ready, ${plural(all.filter((node) => node.Manager).length, "manager")}`}>
      <div class="row">
        <${FilterInput} label="Filter by name or label" />
        <${FilterSegments} label="Role" parameter="role" options=${[["", "All"], ["manager", "Managers"], ["worker", "Workers"]]} />
        <${FilterCheckbox} label="Only troubled" parameter="troubled" />
      </div>
      <${Loaded} resource=${resource}>${(/** @type {NodeSummary[]} */ data) => html`<${NodeTable} nodes=${data} />`}<//>
      <${AddNodeHelp} />
    <//>`;
}

/**
 * Returns a text that changes when a node joins, leaves or changes its state, and not with each of its reports.
 * @param {Map<string, import("../../types.js").ClusterNode>} nodes
 */
function useStates(nodes) {
  return useMemo(() => [...nodes.values()].map((node) => `${node.State}${node.Availability}${node.Manager}`).join(), [nodes]);
}
