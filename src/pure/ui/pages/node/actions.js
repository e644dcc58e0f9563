// The changes to a node. The manager plans each of them before it is made.

import { Field, valueOf } from "../../components/form.js";
import { Notice } from "../../components/layout.js";
import { CommandLine } from "../../components/text.js";
import { apiPath, change, get } from "../../lib/api.js";
import { command } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { RelocationCounts, RelocationTable } from "./relocations.js";
import { nodeReference } from "./summary.js";

/** @import { Action } from "../../components/action.js" */
/** @import { NodeSummary, NodeUpdatePlanResponse, NodeUpdateRequest } from "../../api-types.js" */

/** A plan with more tasks than this begins with their numbers. */
const MAX_UNCOUNTED_TASKS = 5;

/**
 * @param {NodeSummary} node
 * @param {Partial<NodeUpdateRequest>} update
 */
async function planUpdate(node, update) {
  /** @type {NodeUpdatePlanResponse} */
  const { Tasks: tasks } = await get(apiPath`/x/v1/nodes/${node.ID}/plan`, { update: JSON.stringify(update) });
  if (tasks.length === 0) return html`<p>No task stops, moves or starts.</p>`;
  const leavesVolumes = update.Availability === "drain" && tasks.some((task) => task.Outcome === "waits-for-volume");
  return html`
    ${tasks.length > MAX_UNCOUNTED_TASKS && html`<${RelocationCounts} tasks=${tasks} />`}
    ${leavesVolumes && html`
      <${Notice} tone="warning" title="Services with data on this node will be down">
        <p>To keep them running, an admin can move their volumes first:</p>
        <${CommandLine} command=${command("node", "drain", "--move-volumes", nodeReference(node.ID))} />
      <//>`}
    <div class="relocation-plan"><${RelocationTable} label="Affected tasks" tasks=${tasks} /></div>
    ${tasks.some((task) => task.Destination) && html`
      <small class="muted">The plan assumes that replacements start. Depending on the load, they may get other nodes.</small>`}`;
}

/**
 * Returns the parts of an action that plan and make an update.
 * @template Values
 * @param {NodeSummary} node
 * @param {(values: Values) => Partial<NodeUpdateRequest>} updateOf
 * @param {string} outcome
 * @returns {Pick<Action<Values>, "isWide" | "plan" | "run">}
 */
const updating = (node, updateOf, outcome) => ({
  isWide: true,
  plan: (values) => planUpdate(node, updateOf(values)),
  run: (values) => change("POST", apiPath`/x/v1/nodes/${node.ID}/update`, updateOf(values)).then(() => outcome),
});

/**
 * @param {NodeSummary} node
 * @param {string[]} flags
 */
const updateCommand = (node, ...flags) => command("node", "update", ...flags, nodeReference(node.ID));

/** @type {(node: NodeSummary) => Action<{}>} */
export const drainAction = (node) => ({
  title: `Drain ${node.Name}`,
  confirmLabel: "Drain",
  isDestructive: true,
  form: () => html`<p>The node's tasks leave it, and it gets no new ones until it is activated.</p>`,
  command: () => command("node", "drain", nodeReference(node.ID)),
  ...updating(node, () => ({ Availability: "drain" }), `The drain of ${node.Name} has begun.`),
});

/** @type {(node: NodeSummary) => Action<{}>} */
export const pauseAction = (node) => ({
  title: `Pause ${node.Name}`,
  confirmLabel: "Pause",
  form: () => html`<p>The node keeps its tasks and gets no new ones, not even to replace those that end there.</p>`,
  command: () => updateCommand(node, "--availability", "pause"),
  ...updating(node, () => ({ Availability: "pause" }), `${node.Name} is paused.`),
});

/** @type {(node: NodeSummary) => Action<{}>} */
export const activateAction = (node) => ({
  title: `Activate ${node.Name}`,
  confirmLabel: "Activate",
  form: () => html`<p>The node gets new tasks again. Tasks that run elsewhere stay there until <code>swarm rebalance</code> moves them.</p>`,
  command: () => updateCommand(node, "--availability", "active"),
  ...updating(node, () => ({ Availability: "active" }), `${node.Name} is active.`),
});

/** @type {(node: NodeSummary) => Action<{ key: string, value: string }>} */
export function addLabelAction(node) {
  /** @param {{ key: string, value: string }} label */
  const updateOf = ({ key, value }) => ({ AddLabels: { [key]: value } });
  return {
    title: `Add a label to ${node.Name}`,
    confirmLabel: "Add label",
    values: { key: "", value: "" },
    form: ({ key, value }, update) => html`
      <${Field} label="Key" hint="An existing label with this key is replaced.">
        <input required pattern="[^=]+" title="A key without an equals sign" placeholder="zone" autocomplete="off" spellcheck=${false} value=${key}
          onInput=${(/** @type {Event} */ event) => update({ key: valueOf(event).trim() })} />
      <//>
      <${Field} label="Value">
        <input autocomplete="off" spellcheck=${false} value=${value} onInput=${(/** @type {Event} */ event) => update({ value: valueOf(event) })} />
      <//>`,
    command: ({ key, value }) => updateCommand(node, `--label-add=${key ? `${key}=${value}` : "KEY=VALUE"}`),
    ...updating(node, updateOf, `The label was added to ${node.Name}.`),
    plan: async (label) => (label.key ? planUpdate(node, updateOf(label)) : html`<p class="muted">Enter a key to see which tasks are affected.</p>`),
  };
}

/** @type {(node: NodeSummary, key: string) => Action<{}>} */
export const removeLabelAction = (node, key) => ({
  title: `Remove the label ${key} from ${node.Name}`,
  confirmLabel: "Remove label",
  isDestructive: true,
  command: () => updateCommand(node, `--label-rm=${key}`),
  ...updating(node, () => ({ RemoveLabels: [key] }), `The label ${key} was removed from ${node.Name}.`),
});
