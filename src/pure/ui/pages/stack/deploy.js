// One deploy of a stack, with the differences of its services and of its files.

import { Card, EmptyState, Facts, Loaded, Notice } from "../../components/layout.js";
import { CodeBlock, Difference, Message } from "../../components/text.js";
import { apiPath } from "../../lib/api.js";
import { formatDuration, formatTime } from "../../lib/format.js";
import { html, useMemo } from "../../lib/html.js";
import { useResource } from "../../lib/resource.js";
import { href } from "../../lib/router.js";
import { mayDeployStack } from "../../lib/session.js";
import { Outcome, sourceText } from "./deploy-summary.js";
import { RollbackButton } from "./history.js";
import { differingLines } from "./line-difference.js";
import { ObjectChanges } from "./plan.js";

/** @import { DeployChangesResponse, DeployFile, DeployFilesResponse, DeploySummary, StackHistoryResponse } from "../../api-types.js" */

/**
 * Reads the stored files of a deploy, which never change.
 * @param {string} stack
 * @param {number | null | undefined} number
 */
export const useDeployFiles = (stack, number) =>
  useResource(number ? apiPath`/x/v1/stacks/${stack}/history/${number}/files` : null, {}, { intervalMs: 0 });

/**
 * The differences between two sets of files.
 * @param {{ before: DeployFile[], after: DeployFile[] }} props
 */
export function FileDifferences({ before, after }) {
  const differences = useMemo(() => {
    /** @type {(files: DeployFile[], name: string) => string} */
    const textOf = (files, name) => files.find((file) => file.Name === name)?.Text ?? "";
    // A single file is the same file, even if it was deployed by another path.
    const pairs = before.length === 1 && after.length === 1 ? [[after[0]?.Name, before[0]?.Text, after[0]?.Text]]
      : [...new Set([...after, ...before].map((file) => file.Name))].map((name) => [name, textOf(before, name), textOf(after, name)]);
    return pairs.map(([name = "", old = "", text = ""]) => ({ name, lines: differingLines(old, text) })).filter(({ lines }) => lines.length > 0);
  }, [before, after]);
  if (differences.length === 0) return html`<p class="muted">The files are the same.</p>`;
  return differences.map(({ name, lines }) => html`<h3 class="mono">${name}</h3><${Difference} label=${`Changes of ${name}`} lines=${lines} />`);
}

/** @param {{ stack: string, deploy: DeploySummary, earlier?: DeploySummary }} props */
function DeployFiles({ stack, deploy, earlier }) {
  const files = useDeployFiles(stack, deploy.Number), before = useDeployFiles(stack, earlier?.Number).data?.Files;
  /** @param {DeployFilesResponse} data */
  const content = ({ Files: after }) => html`
    ${before && html`<${FileDifferences} before=${before} after=${after} />`}
    ${after.map((file) => html`
      <details open=${!earlier}><summary>All of <span class="mono">${file.Name}</span></summary><${CodeBlock} label=${file.Name}>${file.Text}<//></details>`)}`;
  return html`<${Card} title=${earlier ? `Files, compared with #${earlier.Number}` : "Files"}><${Loaded} resource=${files}>${content}<//><//>`;
}

/** @param {{ stack: string, history: StackHistoryResponse, number: number }} props */
export function DeployDetails({ stack, history: { Deploys: deploys }, number }) {
  const deploy = deploys.find((candidate) => candidate.Number === number), isLatest = deploy === deploys.at(-1);
  const changes = useResource(deploy && !deploy.IsApplying ? apiPath`/x/v1/stacks/${stack}/history/${number}/changes` : null, {}, { intervalMs: 0 });
  if (!deploy) {
    return html`
      <${Card}>
        <${EmptyState} title="There is no such deploy">The cluster keeps the <a href=${href(["stacks", stack, "history"])}>last ten deploys</a>.<//>
      <//>`;
  }
  const earlier = deploys.filter((other) => other.Number < number && other.HasFiles && other.Outcome !== "rolled-back").at(-1);
  /** @param {DeployChangesResponse} data */
  const services = ({ Objects: objects }) =>
    (objects.length > 0 ? html`<${ObjectChanges} objects=${objects} isPast />` : html`<p class="muted">No service has changed.</p>`);
  return html`
    <${Card} title=${`Deploy #${number}`} actions=${html`<${RollbackButton} stack=${stack} deploy=${deploy} isLatest=${isLatest} />`}>
      ${deploy.Reason && mayDeployStack(stack) && html`<${Notice} tone=${isLatest && deploy.Outcome !== "succeeded" ? "bad" : "idle"}><${Message} text=${deploy.Reason} /><//>`}
      <${Facts} items=${[
        ["Outcome", html`<${Outcome} deploy=${deploy} isLatest=${isLatest} />`],
        ["Who", deploy.Author],
        ["Started", formatTime(deploy.StartedAt)],
        ["Duration", deploy.FinishedAt && formatDuration(Date.parse(deploy.FinishedAt) - Date.parse(deploy.StartedAt))],
        ["Source", sourceText(deploy)],
        ["Repository", deploy.Source.Url],
      ]} />
    <//>
    <${Card} title=${changes.data?.From ? `Services, compared with #${changes.data.From}` : "Services"}>
      ${deploy.IsApplying ? html`<p class="muted">The deploy is still making its changes.</p>` : html`<${Loaded} resource=${changes}>${services}<//>`}
    <//>
    ${deploy.HasFiles && mayDeployStack(stack) && html`<${DeployFiles} stack=${stack} deploy=${deploy} earlier=${earlier} />`}`;
}
