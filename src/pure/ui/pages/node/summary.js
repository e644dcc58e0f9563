// What the list of nodes and the page of a node share: references, states and disk space.

import { Badge } from "../../components/status.js";
import { cluster } from "../../lib/cluster.js";
import { nodeHealth, nodeTone } from "../../lib/health.js";
import { html } from "../../lib/html.js";

/** @import { NodeFileSystemSpace, NodeSummary } from "../../api-types.js" */

/**
 * Returns the text that identifies a node in addresses and commands: its name, or its ID if the name would be ambiguous.
 * @param {string} id
 */
export function nodeReference(id) {
  const { nodes } = cluster.value, name = nodes.get(id)?.Name ?? "";
  const isUnique = [...nodes.values()].filter((node) => node.Name === name).length === 1;
  return isUnique && /^\w[\w.-]*$/.test(name) && name !== "self" ? name : id;
}

/** @param {{ node: NodeSummary }} props */
export function NodeStateBadge({ node }) {
  const availability = node.State !== "ready" && { active: "", pause: ", paused", drain: ", drained" }[node.Availability];
  return html`<${Badge} tone=${nodeTone(node)}>${nodeHealth(node).Label}${availability}<//>`;
}

/** @param {NodeSummary} node */
export const roleOf = (node) => (node.Leader ? "leader" : node.Role);

/** @param {NodeFileSystemSpace} disk */
export const usedBytes = (disk) => disk.SizeBytes - disk.FreeBytes;
