// What is wrong with a task, or why it has ended, with the last output beside a failure.

import { Notice } from "../../components/layout.js";
import { TaskLink } from "../../components/links.js";
import { LastOutput } from "../../components/logs/last-output.js";
import { Message, RelativeTime } from "../../components/text.js";
import { capitalize, formatBytes } from "../../lib/format.js";
import { isFailing } from "../../lib/health.js";
import { html } from "../../lib/html.js";
import { href } from "../../lib/router.js";
import { describeExit, hasEnded, hasFailed } from "./state.js";

/** @import { Service } from "../../types.js" */
/** @import { TaskDetailsResponse, TaskSummary } from "../../api-types.js" */

const OUTPUT_LINES = 12;

/** @param {{ failed: TaskSummary, task: TaskDetailsResponse }} props `failed` is the task itself, or its predecessor. */
function FailureDetails({ failed, task }) {
  const limit = task.Containers[0].MemoryLimit;
  return html`
    ${failed.Error && html`<p><${Message} text=${failed.Error} /></p>`}
    ${failed.Exit?.OutOfMemory && html`
      <p>
        ${limit > 0 ? `The memory limit is ${formatBytes(limit)}. ` : "The task has no memory limit, so its node ran out of memory. "}
        <a href=${href(["services", task.Service, "metrics"])}>See the service's memory use</a>.
      </p>`}
    ${failed.State === "failed" && html`<${LastOutput} task=${failed.ID} lines=${OUTPUT_LINES} />`}`;
}

/** @param {TaskSummary} task */
const describeFailure = (task) =>
  (task.State === "rejected" ? "could not be started" : task.Exit && task.Exit.Code !== 0 ? describeExit(task.Exit) : "has failed");

/** @param {{ task: TaskDetailsResponse, service: Service | undefined }} props */
export function TaskTrouble({ task, service }) {
  const tone = isFailing(service) ? "bad" : "idle";
  if (hasFailed(task)) {
    return html`<${Notice} tone=${tone} title="The task ${describeFailure(task)}"><${FailureDetails} failed=${task} task=${task} /><//>`;
  }
  const previous = task.History[task.History.findIndex((other) => other.ID === task.ID) + 1];
  if (task.Live && previous && hasFailed(previous) && (task.CrashLoop || task.StartsAt)) {
    return html`
      <${Notice} tone=${isFailing(service) ? "bad" : "warning"} title="The previous task ${describeFailure(previous)}"
        actions=${html`<${TaskLink} name=${previous.ID}>Open the previous task<//>`}>
        <p>${task.CrashLoop && `${task.CrashLoop}. `}${task.StartsAt && html`The next attempt starts <${RelativeTime} time=${task.StartsAt} />.`}</p>
        <${FailureDetails} failed=${previous} task=${task} />
      <//>`;
  }
  const reasons = [task.Eviction && `evicted: ${task.Eviction}`, task.Error].flatMap((reason) => reason || []);
  if (reasons.length === 0) return null;
  const isWaiting = task.Live && !task.NodeID, isUp = !hasEnded(task) && ["starting", "running"].includes(task.State);
  const title = isWaiting ? "The task is waiting for a node" : task.Live ? "The task needs attention" : "The task was stopped";
  return html`
    <${Notice} tone=${task.Live ? "warning" : "idle"} title=${title}
      actions=${isWaiting && html`<a href=${href(["services", task.Service])}>See why each node refuses it</a>`}>
      ${reasons.map((reason) => html`<p><${Message} text=${capitalize(reason)} /></p>`)}
      ${task.Live && isUp && html`<${LastOutput} task=${task.ID} lines=${OUTPUT_LINES} />`}
    <//>`;
}
