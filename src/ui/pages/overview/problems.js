// The cluster's problems as the manager has grouped them: each cause with its effects and remedies, the safest first.

import { Notice } from "../../components/layout.js";
import { ServiceLink } from "../../components/links.js";
import { LastOutput } from "../../components/logs/last-output.js";
import { Message, RelativeTime } from "../../components/text.js";
import { findByName, sortedByName, useCluster, useConnection } from "../../lib/cluster.js";
import { capitalize, plural } from "../../lib/format.js";
import { html, useState } from "../../lib/html.js";
import { href } from "../../lib/router.js";

/** @import { Cluster } from "../../lib/cluster.js" */
/** @import { StatusFinding, StatusProblem, StatusRemedy } from "../../api-types.js" */
/** @import { Tone } from "../../types.js" */

/** The number of problems, and of items in each of their lists, that are shown before the reader asks for all. */
const FOLDED_LENGTH = 6;
/** Each task's last output is a request to its node. */
const MAX_OUTPUTS = 3;
/** @type {Record<string, Tone>} */
const TONES = { critical: "bad", warning: "warning" };

/**
 * Returns the first items of a list, and a button that shows the others.
 * @template Item
 * @param {Item[]} items
 * @returns {[Item[], unknown]}
 */
function useFolded(items) {
  const [isFolded, setFolded] = useState(true), hidden = isFolded ? items.length - FOLDED_LENGTH : 0;
  if (hidden <= 0) return [items, null];
  return [items.slice(0, FOLDED_LENGTH), html`<button type="button" class="quiet" onClick=${() => setFolded(false)}>Show ${hidden} more</button>`];
}

/**
 * A sentence of the manager. If it begins with the name of an object, the name keeps its case and links to `target`.
 * @param {{ text: string, name: string | null, target?: string | null }} props
 */
function Sentence({ text, name, target }) {
  if (!name || !text.startsWith(`${name} `)) return html`<${Message} text=${capitalize(text)} />`;
  const subject = html`<bdi>${name}</bdi>`;
  return html`${target ? html`<a href=${target}>${subject}</a>` : subject}<${Message} text=${text.slice(name.length)} />`;
}

/** @param {{ findings: StatusFinding[], omitted: number }} props */
function Findings({ findings, omitted }) {
  const [shown, more] = useFolded(findings);
  return findings.length > 0 && html`
    <ul class="findings">
      ${shown.map(({ Text: text, Service: service, Alarm: alarm }) => html`
        <li>
          <${Sentence} text=${text} name=${service} target=${service && href(["services", service])} />.
          ${alarm && html` <span class="alarm-name muted" title=${`Alarm ${alarm.Name} ${alarm.Subject}`}>${alarm.Name}</span>`}
        </li>`)}
      ${!more && omitted > 0 && html`<li><a href="#/services">${plural(omitted, "more service")}</a></li>`}
    </ul>
    ${more}`;
}

/** @param {{ title: string, remedies: StatusRemedy[], tone?: Tone }} props */
function Remedies({ title, remedies, tone }) {
  const [shown, more] = useFolded(remedies);
  return remedies.length > 0 && html`
    <div class="remedies ${tone ?? ""}">
      <strong>${title}</strong>
      <ul>${shown.map((remedy) => html`<li><${Message} text=${capitalize(remedy.Text)} />.</li>`)}</ul>
      ${more}
    </div>`;
}

/** @param {{ problem: StatusProblem, state: Cluster, showsOutput: boolean }} props */
function ProblemNotice({ problem, state, showsOutput }) {
  const tone = TONES[problem.Severity] ?? "busy";
  const service = problem.Cause === "service" ? findByName(state.services, problem.Subject) : undefined;
  const node = problem.NodeID ?? (problem.Cause === "alarm" ? findByName(state.nodes, problem.Subject)?.ID : undefined);
  const target = service ? href(["services", service.Name]) : node && href(["nodes", node]);
  const failures = service && tone === "bad" ? [...state.tasks.values()].filter((task) => task.Service === service.ID && task.State === "failed") : [];
  const [lastFailure] = failures.sort((a, b) => b.At - a.At);
  const actions = html`
    ${problem.Since && html`<span class="muted"><${RelativeTime} time=${problem.Since} /></span>`}
    ${lastFailure ? html`<a class="button" href=${href(["tasks", lastFailure.ID, "logs"])}>Last output</a>`
      : service && tone === "bad" && html`<a class="button" href=${target}>Find out why</a>`}`;
  return html`
    <${Notice} tone=${tone} title=${html`<${Sentence} text=${problem.Title} name=${problem.Subject} target=${target} />`} actions=${actions}>
      <${Findings} findings=${problem.Findings} omitted=${problem.OmittedServices} />
      ${lastFailure && showsOutput && html`<${LastOutput} task=${lastFailure.ID} lines=${3} />`}
      <${Remedies} title="What to do" remedies=${problem.Remedies.filter((remedy) => !remedy.Destructive)} />
      <${Remedies} title="Destructive, only as a last resort" tone="bad" remedies=${problem.Remedies.filter((remedy) => remedy.Destructive)} />
    <//>`;
}

export function Problems() {
  const state = useCluster(), { status } = useConnection();
  const problems = status?.Problems ?? [], omitted = status?.OmittedProblems ?? 0;
  const [shown, more] = useFolded(problems);
  // An update that keeps all tasks running is not a problem, but is worth knowing of.
  const affected = new Set(problems.flatMap((problem) => [problem.Subject, ...problem.Findings.map((finding) => finding.Service)]));
  const updating = sortedByName([...state.services.values()].filter((it) => /updating|started/.test(it.Update ?? "") && !affected.has(it.Name)));
  return problems.length + updating.length > 0 && html`
    <section class="problems" aria-label="Problems">
      ${shown.map((problem, index) => html`
        <${ProblemNotice} key=${`${problem.Cause} ${problem.Subject} ${problem.Findings[0]?.Alarm?.Name}`} problem=${problem} state=${state}
          showsOutput=${index < MAX_OUTPUTS} />`)}
      ${more ?? (omitted > 0 && html`<a href="#/services">${plural(omitted, "more service")}</a>`)}
      ${updating.slice(0, FOLDED_LENGTH).map((service) => html`
        <${Notice} key=${service.ID} tone="busy" title=${html`<${ServiceLink} name=${service.Name} /> is being updated`}>
          <${Message} text=${capitalize(service.Message ?? "")} />
        <//>`)}
    </section>`;
}
