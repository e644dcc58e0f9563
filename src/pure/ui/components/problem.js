// A problem as the manager has grouped it: one cause with its effects and remedies, the safest first.

import { Notice } from "./layout.js";
import { LastOutput } from "./logs/last-output.js";
import { Message, RelativeTime } from "./text.js";
import { findByName } from "../lib/cluster.js";
import { capitalize, plural } from "../lib/format.js";
import { html, useState } from "../lib/html.js";
import { href } from "../lib/router.js";

/** @import { Cluster } from "../lib/cluster.js" */
/** @import { StatusFinding, StatusProblem, StatusRemedy } from "../api-types.js" */
/** @import { Tone } from "../types.js" */

/** The number of problems, and of items in each of their lists, that are shown before the reader asks for all. */
export const FOLDED_LENGTH = 6;
/** @type {Record<string, Tone>} */
const TONES = { critical: "bad", warning: "warning" };

/**
 * Returns the first items of a list, and a button that shows the others.
 * @template Item
 * @param {Item[]} items
 * @returns {[Item[], unknown]}
 */
export function useFolded(items) {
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
export function ProblemNotice({ problem, state, showsOutput }) {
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
