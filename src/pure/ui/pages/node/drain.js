// The progress of a node's drain, until the node is empty.

import { Card, Loaded, Notice } from "../../components/layout.js";
import { Progress } from "../../components/status.js";
import { apiPath } from "../../lib/api.js";
import { useCluster } from "../../lib/cluster.js";
import { plural } from "../../lib/format.js";
import { html, useRef } from "../../lib/html.js";
import { useResource } from "../../lib/resource.js";
import { RelocationTable } from "./relocations.js";

/** @import { NodeDrainProgressResponse, NodeSummary } from "../../api-types.js" */

/** @param {{ node: NodeSummary, progress: NodeDrainProgressResponse }} props */
function DrainStatus({ node, progress: { Tasks: tasks, Completion: completion } }) {
  const displaced = tasks.filter((task) => ["unschedulable", "waits-for-volume"].includes(task.Outcome));
  const left = tasks.length - displaced.length, most = useRef(0);
  most.current = Math.max(most.current, left);
  const table = tasks.length > 0 && html`<${RelocationTable} label="Tasks of the drain" tasks=${tasks} hasLinks />`;
  if (completion) {
    return html`
      <div role="status"><${Notice} title="The drain is complete">${completion}.<//></div>
      ${table && html`<${Card} title=${`${plural(tasks.length, "task")} of this node cannot run elsewhere`}>${table}<//>`}`;
  }
  return html`
    <${Card} title="Draining" actions=${html`<span role="status">${left > 0 ? `${plural(left, "task")} left` : "Waiting for the tasks of other stacks"}</span>`}>
      <${Progress} label=${`Tasks that have left ${node.Name}`} value=${most.current - left} total=${most.current} />
      ${table}
    <//>`;
}

/** @param {{ node: NodeSummary }} props */
export function Drain({ node }) {
  const resource = useResource(apiPath`/x/v1/nodes/${node.ID}/drain`, {}, { refreshOn: useCluster().tasks });
  return html`<${Loaded} resource=${resource}>${(/** @type {NodeDrainProgressResponse} */ progress) => html`<${DrainStatus} node=${node} progress=${progress} />`}<//>`;
}
