// What is wrong with a service: the cause, the last output of a failed task, and what to do.

import { ActionButton } from "../../components/action.js";
import { AlarmNotice } from "../../components/alarm.js";
import { Card, Notice } from "../../components/layout.js";
import { NodeLink, TaskLink } from "../../components/links.js";
import { LastOutput } from "../../components/logs/last-output.js";
import { ProblemNotice } from "../../components/problem.js";
import { Message, RelativeTime } from "../../components/text.js";
import { useCluster, useConnection } from "../../lib/cluster.js";
import { capitalize, plural } from "../../lib/format.js";
import { serviceHealth } from "../../lib/health.js";
import { html } from "../../lib/html.js";
import { href } from "../../lib/router.js";
import { mayOnService } from "../../lib/session.js";
import { rollbackAction } from "./actions.js";

/** @import { Service } from "../../types.js" */
/** @import { ServiceDetailResponse, ServiceTaskRow, StatusProblem } from "../../api-types.js" */

const LAST_OUTPUT_LINES = 12;
/** The causes of problems that are not nodes. */
const OTHER_CAUSES = ["service", "alarm", "no-quorum"];

/**
 * How a task has ended, and what it wrote last.
 * @param {{ task: ServiceTaskRow }} props
 */
export function FailedTask({ task }) {
  const outcome = task.State === "rejected" ? "could not start" : task.ExitDescription ?? "failed";
  return html`
    <p>
      <${TaskLink} name=${task.ID}>${task.Name}<//>${task.Node && html` on <${NodeLink} name=${task.Node} />`}${` ${outcome} `}
      <${RelativeTime} time=${task.Since} />${task.ExitCode !== null && html`, with <strong>status ${task.ExitCode}</strong>`}.
    </p>
    ${task.State !== "rejected" && html`<${LastOutput} key=${task.ID} task=${task.ID} lines=${LAST_OUTPUT_LINES} />`}`;
}

/**
 * @param {Service} service
 * @param {ServiceDetailResponse} detail
 */
function titleOf(service, detail) {
  if (/paused/.test(detail.Rollout?.State ?? "")) return detail.Rollout?.State === "paused" ? "The update is paused" : "The rollback is paused";
  if (service.Completed) return "The job has a problem";
  const missing = service.Wanted - service.Running, noun = service.Mode === "external" ? "instance" : "task";
  if (missing <= 0) return detail.Condition.FailedTasks.length > 0 ? "Tasks keep failing" : "The service needs attention";
  const state = noun === "task" ? "running" : "healthy";
  return service.Running === 0 ? `No ${noun} is ${state}` : `${missing} of ${plural(service.Wanted, noun)} ${missing === 1 ? "is" : "are"} not ${state}`;
}

/**
 * Returns the problems of nodes that affect a service, without their effects on other services.
 * @param {StatusProblem[]} problems
 * @param {string} service
 * @returns {StatusProblem[]}
 */
function nodeProblemsOf(problems, service) {
  return problems
    .filter((problem) => !OTHER_CAUSES.includes(problem.Cause) && problem.Findings.some((finding) => finding.Service === service))
    .map((problem) => ({ ...problem, OmittedServices: 0, Findings: problem.Findings.filter((finding) => [null, service].includes(finding.Service)) }));
}

/** @param {{ service: Service, detail: ServiceDetailResponse }} props */
export function Trouble({ service, detail }) {
  const health = serviceHealth(service), problem = health.Reason, failedTasks = detail.Condition.FailedTasks;
  const state = useCluster(), causes = nodeProblemsOf(useConnection().status?.Problems ?? [], service.Name);
  const shown = causes.flatMap((cause) => cause.Findings.map((finding) => finding.Alarm));
  // The alarm about a cron job repeats its problem.
  const alarms = health.Alarms.filter((alarm) => alarm.Text !== problem && !shown.some((it) => it?.Name === alarm.Name && it.Subject === alarm.Subject));
  const failed = detail.Tasks.find((task) => task.ID === failedTasks[0]);
  // A rollback is a likely remedy only if the failure came with an update.
  const offersRollback = mayOnService(service, "deploy") && detail.Actions.includes("rollback") && /^(updating|paused|completed)$/.test(detail.Rollout?.State ?? "");
  const actions = html`
    ${failed && html`<a class="button" href=${href(["services", service.Name, "logs"])}>All logs</a>`}
    ${offersRollback && html`<${ActionButton} action=${() => rollbackAction(detail)} label="Roll back to the previous version">Roll back<//>`}`;
  return html`
    ${causes.length > 0 && html`
      <section class="problems" aria-label="Causes">
        ${causes.map((cause) => html`<${ProblemNotice} key=${cause.Cause + cause.Subject} problem=${cause} state=${state} showsOutput=${false} />`)}
      </section>`}
    ${problem && (causes.length === 0 || failed || offersRollback) && html`
      <${Notice} tone=${health.Tone} title=${titleOf(service, detail)} actions=${actions}>
        <p><${Message} text=${capitalize(problem)} /></p>
        ${failed && html`<${FailedTask} task=${failed} />`}
      <//>`}
    ${alarms.map((alarm) => html`<${AlarmNotice} key=${alarm.Name + alarm.Subject} alarm=${alarm} />`)}`;
}

/** @param {{ hints: string[] }} props */
export const Hints = ({ hints }) => hints.length > 0 && html`
  <${Card} title="Hints">${hints.map((hint) => html`<p><${Message} text=${hint} /></p>`)}<//>`;
