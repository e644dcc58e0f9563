// The actions on the replica of one task.

import { ActionButton } from "../../components/action.js";
import { apiPath, change } from "../../lib/api.js";
import { cluster } from "../../lib/cluster.js";
import { command, plural } from "../../lib/format.js";
import { html } from "../../lib/html.js";

/** @import { Action } from "../../components/action.js" */
/** @import { TaskAction, TaskDetailsResponse } from "../../api-types.js" */

/** @type {Record<TaskAction, { label: string, effect: string, outcome: string, interrupts: boolean }>} */
const ACTIONS = {
  start: { label: "Start", effect: "A new task starts for this replica.", outcome: "is starting", interrupts: false },
  restart: { label: "Restart", effect: "A new task replaces this one. Files outside its volumes are lost.", outcome: "is being replaced", interrupts: true },
  pause: { label: "Pause", effect: "The task's processes are frozen and get no traffic until you resume them.", outcome: "is paused", interrupts: true },
  unpause: { label: "Resume", effect: "The task's processes continue, and get traffic again.", outcome: "is resumed", interrupts: false },
  stop: {
    label: "Stop", effect: "The task stops, and is not replaced until you start the replica. Files outside its volumes are lost.", outcome: "is stopping",
    interrupts: true,
  },
};

/** @param {TaskDetailsResponse} task */
function describeOtherReplicas(task) {
  const others = [...cluster.value.tasks.values()]
    .filter((other) => other.Service === task.ServiceID && other.ID !== task.ID && other.Live && other.State === "running" && !other.Paused);
  return others.length > 0 ? html`<p>${task.Service} has ${plural(others.length, "other running task")}.</p>`
    : html`<p class="warning toned">${task.Service} has no other running task.</p>`;
}

/**
 * @param {TaskDetailsResponse} task
 * @param {TaskAction} name
 * @returns {Action<{}>}
 */
function taskAction(task, name) {
  const { label, effect, outcome, interrupts } = ACTIONS[name];
  return {
    title: `${label} ${task.Name}`,
    confirmLabel: label,
    isDestructive: interrupts,
    command: () => command("service", name, task.Name),
    plan: async () => html`<p>${effect}</p>${interrupts && describeOtherReplicas(task)}`,
    run: async () => {
      await change("POST", apiPath`/api/containers/${task.ID}/${name}`);
      return `${task.Name} ${outcome}.`;
    },
  };
}

/** @param {{ task: TaskDetailsResponse, denial: string | null }} props */
export const TaskActions = ({ task, denial }) => task.Actions.map((name) => html`
  <${ActionButton} key=${name} kind=${name === "stop" ? "danger" : undefined} disabledReason=${denial}
    action=${() => taskAction(task, name)}>${ACTIONS[name].label}<//>`);
