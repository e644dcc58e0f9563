// Where the tasks of a service can run, and why not on the other nodes: `swarm service explain`.

import { Card, Loaded } from "../../components/layout.js";
import { NodeLink } from "../../components/links.js";
import { Table } from "../../components/table.js";
import { CommandLine, Message, RelativeTime } from "../../components/text.js";
import { apiPath } from "../../lib/api.js";
import { capitalize } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useResource } from "../../lib/resource.js";

/** @import { Column } from "../../components/table.js" */
/** @import { NodePlacementAssessment, PlacementExplanationResponse } from "../../api-types.js" */

/** @type {Column<NodePlacementAssessment>[]} */
const COLUMNS = [
  { label: "Node", sortBy: (row) => row.Node, cell: (row) => html`<${NodeLink} name=${row.Node} />` },
  { label: "Tasks", isNumeric: true, isSecondary: true, sortBy: (row) => row.Tasks.length, cell: (row) => row.Tasks.length },
  { label: "Room for", isNumeric: true, sortBy: (row) => row.Room, cell: (row) => (row.Room > 0 ? `${row.Room.toLocaleString("en")} more` : "none") },
  {
    label: "Why",
    cell: (row) => [...(row.Data.length > 0 ? [`has the data of ${row.Data.join(", ")}`] : []), ...row.Reasons]
      .map((reason) => html`<div><${Message} text=${reason} /></div>`),
  },
];

/** @param {{ explanation: PlacementExplanationResponse }} props */
function Explanation({ explanation: { Waiting: waiting, Evictions: evictions, Nodes: nodes, Ways: remedies, DisruptionBudget: budget } }) {
  const needsRoom = waiting.length > 0 || nodes.every((node) => node.Room === 0);
  return html`
    ${needsRoom && remedies.length > 0 && html`
      <h3>What would help</h3>
      ${remedies.map((remedy) => (remedy.startsWith("swarm ") ? html`<${CommandLine} command=${remedy} />` : html`<p><${Message} text=${capitalize(remedy)} /></p>`))}`}
    ${budget && html`<p>Disruption budget: ${budget.Available} of ${budget.Replicas} replicas are available, and ${budget.Required} must be.</p>`}
    ${evictions.map((eviction) => html`<p>${eviction.Task} was evicted from ${eviction.Node} <${RelativeTime} time=${eviction.Time} />: ${eviction.Reason}</p>`)}
    <${Table} label="Placement by node" columns=${COLUMNS} rows=${nodes} rowKey=${(/** @type {NodePlacementAssessment} */ row) => row.Node} />`;
}

/** @param {{ id: string }} props */
export function Placement({ id }) {
  const resource = useResource(apiPath`/x/v1/services/${id}/explain`);
  const waiting = resource.data?.Waiting ?? [];
  return html`
    <${Card} title=${waiting.length === 0 ? "Placement" : waiting.length === 1 ? `Why ${waiting[0].Task} waits` : "Why tasks wait"}>
      <${Loaded} resource=${resource}>${(/** @type {PlacementExplanationResponse} */ explanation) => html`<${Explanation} explanation=${explanation} />`}<//>
    <//>`;
}
