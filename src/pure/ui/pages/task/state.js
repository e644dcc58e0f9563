// The words and colours for the state of a task.

import { Badge } from "../../components/status.js";
import { taskTone } from "../../lib/health.js";
import { html } from "../../lib/html.js";

/** @import { Service } from "../../types.js" */
/** @import { ContainerExitStatus, TaskSummary } from "../../api-types.js" */

/** @param {TaskSummary} task */
export const hasFailed = (task) => ["failed", "rejected"].includes(task.State);

/** @param {TaskSummary} task */
export const hasEnded = (task) => hasFailed(task) || ["complete", "shutdown", "orphaned"].includes(task.State);

/** @param {ContainerExitStatus} exit */
export const describeExit = (exit) => `${exit.Description}, exit code ${exit.Code}`;

/** @param {TaskSummary} task */
export function stateLabel(task) {
  if (hasEnded(task)) return task.State;
  if (!task.Live) return "stopping";
  // Docker's state `ready` is easily mistaken for the verdict of a readiness probe.
  return task.Paused ? "paused" : task.State === "ready" ? "waiting to start" : task.State;
}

/** @param {{ task: TaskSummary, service: Service | undefined }} props */
export const StateBadge = ({ task, service }) => html`<${Badge} tone=${taskTone(task, service)}>${stateLabel(task)}<//>`;
