// The git repository that a stack follows: its commit, the output of its deploy, and what keeps it from being deployed.

import { ActionButton } from "../../components/action.js";
import { Card, Facts, Notice } from "../../components/layout.js";
import { Badge } from "../../components/status.js";
import { Message, RelativeTime } from "../../components/text.js";
import { apiPath } from "../../lib/api.js";
import { capitalize } from "../../lib/format.js";
import { html, useEffect, useRef, useState } from "../../lib/html.js";
import { useResource } from "../../lib/resource.js";
import { mayDeployStack, stackDenial } from "../../lib/session.js";
import { checkAction, checkDenial, deployCommitAction, pauseAction, resumeAction } from "./git/actions.js";
import { followAction } from "./git/follow.js";
import { CommitNeeds } from "./git/needs.js";
import { DeployOutput, shortCommit } from "./git/output.js";

/** @import { Resource } from "../../lib/resource.js" */
/** @import { ApiGitSource, FinishedGitDeploy } from "../../api-types.js" */

const BUSY_INTERVAL_MS = 1000;

/** @param {ApiGitSource} source */
const isBusy = ({ Status: status, Denial: denial }) =>
  !denial && (status.Running ? !status.FetchError : !status.Paused && status.RequestedCheck > status.CompletedCheck);

/**
 * Reads the git source of a stack, more often while it is checked or deployed. A stack without one gets the status 404.
 * @param {string} stack
 * @returns {Resource<ApiGitSource>}
 */
export function useGitSource(stack) {
  const [intervalMs, setIntervalMs] = useState(/** @type {number | undefined} */ (undefined));
  const resource = useResource(apiPath`/x/v1/git-sources/${stack}`, {}, { intervalMs });
  useEffect(() => setIntervalMs(resource.data && isBusy(resource.data) ? BUSY_INTERVAL_MS : undefined), [resource.data]);
  return resource;
}

/** @param {{ source: ApiGitSource }} props */
export function GitState({ source }) {
  const { Status: status } = source, problem = source.Denial ?? status.FetchError ?? status.Finished?.Error;
  if (isBusy(source)) return html`<${Badge} tone="busy">${status.Running ? source.State : "checking"}<//>`;
  return html`<${Badge} tone=${status.Paused ? "idle" : problem ? "warning" : "good"}>${source.State}<//>`;
}

/** @param {{ source: ApiGitSource }} props */
export const ChangeRepositoryButton = ({ source }) => html`
  <${ActionButton} disabledReason=${stackDenial(source.Stack)} action=${() => followAction(source.Stack, source)}>Change repository<//>`;

/** @param {{ source: ApiGitSource, finished: FinishedGitDeploy }} props */
function CommitNotice({ source, finished }) {
  const commit = `Commit ${shortCommit(finished.Commit)}`, hasNeeds = Boolean(finished.MissingInputs ?? finished.MissingPermissions);
  // The notice stays while the user supplies one thing after another. An unset variable need not be the reason for a failure.
  const [first] = useState({ hasNeeds, isExplained: Boolean(finished.MissingPermissions || finished.MissingInputs?.some((it) => it.Kind !== "unset-variable")) });
  const retry = html`
    <${ActionButton} disabledReason=${checkDenial(source)} action=${() => deployCommitAction(source)}>${finished.Error ? "Try again" : "Apply"}<//>`;
  const error = finished.Error && html`<${Message} text=${finished.Error} />`;
  const change = !source.Status.Deployed && !first.isExplained && html`<${ChangeRepositoryButton} source=${source} />`;
  return (error || first.hasNeeds) && html`
    <${Notice} tone=${error ? "warning" : "idle"} title=${`${commit} ${error ? "was not deployed" : "runs with unset variables"}`}
      actions=${html`${change}${retry}`}>
      ${first.isExplained ? hasNeeds && "It needs:" : error}
      ${hasNeeds ? html`<${CommitNeeds} source=${source} />`
        : first.hasNeeds && html`<p>What was missing is there now, and takes effect with the next deploy.</p>`}
      ${first.isExplained && html`<details><summary>The error</summary>${error}</details>`}
    <//>`;
}

/** @param {{ source: ApiGitSource }} props */
function GitProblem({ source }) {
  const { Finished: finished, FetchError: fetchError } = source.Status, problem = source.Denial ?? fetchError;
  if (!problem) return finished && html`<${CommitNotice} key=${finished.At} source=${source} finished=${finished} />`;
  return html`
    <${Notice} tone="warning" title=${source.Denial ? `${source.Owner} may no longer follow the repository` : "The repository cannot be read"}
      actions=${html`<${ChangeRepositoryButton} source=${source} />`}>
      <${Message} text=${capitalize(problem)} />
    <//>`;
}

/** @param {ApiGitSource} source */
function deployedCommit({ Status: { Deployed: commit, Finished: finished, Paused: paused } }) {
  if (!commit) return "none yet";
  const time = finished?.Commit === commit && !finished.Error && html`<${RelativeTime} time=${finished.At / 1e6} />`;
  return html`<code title=${commit}>${shortCommit(commit)}</code> <span class="muted">${paused === "rollback" ? "rolled back since" : time}</span>`;
}

/** @param {{ source: ApiGitSource }} props */
export function GitCard({ source }) {
  const { Stack: stack, Spec: spec, Status: status } = source, reason = stackDenial(stack);
  const deploy = status.Running ?? status.Finished, output = status.Running ? status.RunningOutput : status.Finished?.Output;
  // The output that the user has been watching stays open when the deploy ends.
  const isOpen = useRef(false);
  isOpen.current ||= isBusy(source) || Boolean(status.Finished?.Error);
  const actions = status.Paused ? html`<${ActionButton} disabledReason=${reason} action=${() => resumeAction(source)}>Resume<//>` : html`
    <${ActionButton} disabledReason=${reason} action=${() => checkAction(stack)}>Check now<//>
    <${ActionButton} disabledReason=${reason} action=${() => pauseAction(stack)}>Pause<//>`;
  return html`
    <${Card} title=${html`<span class="row">Git repository<span role="status"><${GitState} source=${source} /></span></span>`} actions=${actions}>
      <${Facts} items=${[["Repository", spec.Url], ["Branch", spec.Branch ?? "the default branch"], ["Deployed commit", deployedCommit(source)]]} />
      ${!isBusy(source) && html`<${GitProblem} source=${source} />`}
      ${deploy && mayDeployStack(stack) && (status.Running || output) && html`
        <details open=${isOpen.current}><summary>Output of commit ${shortCommit(deploy.Commit)}</summary><${DeployOutput} text=${output} /></details>`}
    <//>`;
}
