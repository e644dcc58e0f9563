// The cluster's problems, the most urgent first.

import { Notice } from "../../components/layout.js";
import { ServiceLink } from "../../components/links.js";
import { FOLDED_LENGTH, ProblemNotice, useFolded } from "../../components/problem.js";
import { Message } from "../../components/text.js";
import { sortedByName, useCluster, useConnection } from "../../lib/cluster.js";
import { capitalize, plural } from "../../lib/format.js";
import { html } from "../../lib/html.js";

/** Each task's last output is a request to its node. */
const MAX_OUTPUTS = 3;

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
