// The page of one node, at its name or its ID.

import { ActionButton } from "../../components/action.js";
import { AlarmNotice } from "../../components/alarm.js";
import { NodeCharts } from "../../components/charts/panels.js";
import { Card, Columns, Facts, Loaded, Notice, Page } from "../../components/layout.js";
import { NodeLink } from "../../components/links.js";
import { Badge } from "../../components/status.js";
import { Table } from "../../components/table.js";
import { RelativeTime } from "../../components/text.js";
import { apiPath } from "../../lib/api.js";
import { useCluster } from "../../lib/cluster.js";
import { capitalize } from "../../lib/format.js";
import { nodeHealth, nodeTone } from "../../lib/health.js";
import { html } from "../../lib/html.js";
import { useResource } from "../../lib/resource.js";
import { nodeDenial } from "../../lib/session.js";
import { VolumeAlarms } from "../volume/copies.js";
import { activateAction, drainAction, pauseAction } from "./actions.js";
import { NodeLabels, NodeTasks, NodeVolumes, ResourceStats } from "./cards.js";
import { Drain } from "./drain.js";
import { NodeStateBadge, roleOf } from "./summary.js";

/** @import { Column } from "../../components/table.js" */
/** @import { Children, ClusterNode, PageProps } from "../../types.js" */
/** @import { NodeDetailsResponse } from "../../api-types.js" */

const PARENTS = [["Nodes", "#/nodes"]];

/** @type {Column<ClusterNode>[]} */
const NAMESAKE_COLUMNS = [
  { label: "ID", cell: (node) => html`<${NodeLink} name=${node.ID} />` },
  { label: "State", cell: (node) => html`<${Badge} tone=${nodeTone(node)}>${node.State}<//>` },
  { label: "Address", cell: (node) => node.Addr },
];

/** @param {{ node: NodeDetailsResponse }} props */
const AvailabilityButtons = ({ node }) => html`
  ${node.Availability === "active"
    ? html`<${ActionButton} disabledReason=${nodeDenial(node)} action=${() => pauseAction(node)}>Pause<//>`
    : html`<${ActionButton} kind="primary" disabledReason=${nodeDenial(node)} action=${() => activateAction(node)}>Activate<//>`}
  ${node.Availability !== "drain" && html`<${ActionButton} kind="danger" disabledReason=${nodeDenial(node)} action=${() => drainAction(node)}>Drain<//>`}`;

/** @param {{ node: NodeDetailsResponse }} props */
function NodeFacts({ node }) {
  /** @type {[string, Children][]} */
  const directories = node.Disks.flatMap(({ Kind, Path }) => (Kind && Kind !== "volumes" ? [[`${capitalize(Kind)} data`, html`<code>${Path}</code>`]] : []));
  return html`
    <${Card} title="Details">
      <${Facts} items=${[
        ["Address", node.Addr],
        [node.State === "ready" ? "Became ready" : "Lost contact", node.StateSince && html`<${RelativeTime} time=${node.StateSince} />`],
        ["Joined", html`<${RelativeTime} time=${node.Joined} />`],
        ["Release", node.Release],
        ["Engine", node.EngineVersion],
        ["Platform", node.Platform],
        ...directories,
        ["ID", html`<code>${node.ID}</code>`],
      ]} />
    <//>`;
}

/** @param {{ node: NodeDetailsResponse }} props */
function NodeSections({ node }) {
  const volumes = useResource("/x/v1/volumes", { filters: JSON.stringify({ node: [node.ID] }) }, { refreshOn: node.RunningTasks });
  // The progress of a drain already names the services that wait for their volumes.
  const waitsForNode = node.Availability !== "drain" && (node.State === "down" || node.Availability === "pause");
  return html`
    ${nodeHealth(node).Alarms.map((alarm) => html`<${AlarmNotice} key=${`${alarm.Name} ${alarm.Subject}`} alarm=${alarm} />`)}
    ${node.Availability === "drain" && html`<${Drain} node=${node} />`}
    ${node.Availability === "pause" && html`<${Notice} title="This node is paused">It keeps its tasks, and gets no new ones until it is activated.<//>`}
    ${waitsForNode && html`<${VolumeAlarms} copies=${volumes.data ?? []} />`}
    <${ResourceStats} node=${node} />
    <${NodeCharts} node=${node.ID} />
    <${Columns} hasAside>
      <div class="stacked"><${NodeTasks} node=${node} /><${NodeVolumes} resource=${volumes} /></div>
      <div class="stacked"><${NodeFacts} node=${node} /><${NodeLabels} node=${node} /></div>
    <//>`;
}

/** @param {PageProps} props */
export default function NodePage({ path: [reference = ""] }) {
  const { nodes } = useCluster();
  const byId = nodes.get(reference), matches = byId ? [byId] : [...nodes.values()].filter((node) => node.Name === reference);
  const [live] = matches, isAmbiguous = matches.length > 1;
  const resource = useResource(isAmbiguous ? null : apiPath`/x/v1/nodes/${live?.ID ?? reference}`, {}, { refreshOn: live });
  if (isAmbiguous) {
    return html`
      <${Page} title=${reference} parents=${PARENTS}>
        <${Card} title=${`${matches.length} nodes have this name`}>
          <${Table} label="Nodes" columns=${NAMESAKE_COLUMNS} rows=${matches} rowKey=${(/** @type {ClusterNode} */ node) => node.ID} />
        <//>
      <//>`;
  }
  /** @type {NodeDetailsResponse | undefined} */
  const node = resource.data;
  return html`
    <${Page} title=${node?.Name ?? live?.Name ?? reference} parents=${PARENTS}
      status=${node && html`<${NodeStateBadge} node=${node} /><${Badge}>${roleOf(node)}<//>`}
      actions=${node && html`<${AvailabilityButtons} node=${node} />`}>
      <${Loaded} resource=${resource}>${(/** @type {NodeDetailsResponse} */ data) => html`<${NodeSections} node=${data} />`}<//>
    <//>`;
}
