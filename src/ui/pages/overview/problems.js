// The alarms and the services that are not in their desired state, each with its cause and remedy.

import { AlarmNotice, alarmTone } from "../../components/alarm.js";
import { Notice } from "../../components/layout.js";
import { ServiceLink } from "../../components/links.js";
import { LastOutput } from "../../components/logs/last-output.js";
import { Message } from "../../components/text.js";
import { findByName, useCluster, useConnection } from "../../lib/cluster.js";
import { capitalize, compareNames, plural } from "../../lib/format.js";
import { serviceTone, toneRank } from "../../lib/health.js";
import { html } from "../../lib/html.js";
import { href } from "../../lib/router.js";

/** @import { Cluster } from "../../lib/cluster.js" */
/** @import { StatusAlarm, StatusResponse } from "../../api-types.js" */
/** @import { Service, Tone } from "../../types.js" */

/** @typedef {{ service: Service, tone: Tone, reason: string }} ServiceProblem */

const MAX_ALARMS = 6;
const MAX_SERVICES = 6;
/** Each task's last output is a request to its node. */
const MAX_OUTPUTS = 3;

/**
 * Returns the services that are failing or still converging, the worst first.
 * @param {Cluster} state
 * @param {StatusResponse | null} status
 * @returns {ServiceProblem[]}
 */
function serviceProblems({ services }, status) {
  // The status has reasons with remedies, but only for the first few services.
  const reasons = new Map(status?.Cluster?.Behind.map((it) => [it.Service, it]));
  return [...services.values()].flatMap((service) => {
    const tone = serviceTone(service), reason = reasons.get(service.Name)?.Reason || service.Reason;
    // A service with all its tasks can still have a problem, such as a crash loop or a route that fails.
    const hasOtherProblem = reasons.get(service.Name)?.Failing;
    if (tone === "bad" || hasOtherProblem) return [{ service, tone: /** @type {Tone} */ ("bad"), reason: reason || service.Message || "" }];
    return tone === "busy" && !service.Completed ? [{ service, tone, reason: reason || service.Message || "" }] : [];
  }).sort((a, b) => toneRank(a.tone) - toneRank(b.tone) || compareNames(a.service.Name, b.service.Name));
}

/** @param {{ alarm: StatusAlarm, state: Cluster }} props */
function LinkedAlarm({ alarm, state }) {
  const node = findByName(state.nodes, alarm.Subject);
  const target = alarm.Service ? href(["services", alarm.Service]) : node && href(["nodes", node.ID]);
  const subject = target ? html`<a href=${target}><bdi>${alarm.Subject}</bdi></a>` : html`<bdi>${alarm.Subject}</bdi>`;
  return html`<${AlarmNotice} alarm=${alarm} subject=${alarm.Subject && subject} />`;
}

/** @param {{ problem: ServiceProblem, state: Cluster, showsOutput: boolean }} props */
function ServiceNotice({ problem: { service, tone, reason }, state, showsOutput }) {
  const failures = tone === "bad" ? [...state.tasks.values()].filter((task) => task.Service === service.ID && task.State === "failed") : [];
  const [lastFailure] = failures.sort((a, b) => b.At - a.At);
  const summary = service.Running < service.Wanted ? `runs ${service.Running} of ${plural(service.Wanted, "task")}`
    : tone === "busy" ? "is being updated" : "needs attention";
  const actions = lastFailure ? html`<a class="button" href=${href(["tasks", lastFailure.ID, "logs"])}>Last output</a>`
    : tone === "bad" && html`<a class="button" href=${href(["services", service.Name])}>Find out why</a>`;
  return html`
    <${Notice} tone=${tone} title=${html`<${ServiceLink} name=${service.Name} /> ${summary}`} actions=${actions}>
      <${Message} text=${capitalize(reason)} />
      ${lastFailure && showsOutput && html`<${LastOutput} task=${lastFailure.ID} lines=${3} />`}
    <//>`;
}

export function Problems() {
  const state = useCluster(), { status } = useConnection();
  const alarms = [...status?.Alarms ?? []].sort((a, b) => Number(b.Severity === "critical") - Number(a.Severity === "critical"));
  const problems = serviceProblems(state, status);
  if (alarms.length + problems.length === 0) return null;
  const notices = [
    ...alarms.slice(0, MAX_ALARMS).map((alarm) => ({
      tone: alarmTone(alarm),
      view: html`<${LinkedAlarm} key=${`${alarm.Name} ${alarm.Subject}`} alarm=${alarm} state=${state} />`,
    })),
    ...problems.slice(0, MAX_SERVICES).map((problem, index) => ({
      tone: problem.tone,
      view: html`<${ServiceNotice} key=${problem.service.ID} problem=${problem} state=${state} showsOutput=${index < MAX_OUTPUTS} />`,
    })),
  ];
  return html`
    <section class="problems" aria-label="Problems">
      ${notices.sort((a, b) => toneRank(a.tone) - toneRank(b.tone)).map((notice) => notice.view)}
      ${alarms.length > MAX_ALARMS && html`<a href="#/activity">${plural(alarms.length - MAX_ALARMS, "more alarm")}</a>`}
      ${problems.length > MAX_SERVICES && html`<a href="#/services">${plural(problems.length - MAX_SERVICES, "more service")}</a>`}
    </section>`;
}
