// The actions on the repository that a stack follows.

import { Notice } from "../../../components/layout.js";
import { CopyButton, Message } from "../../../components/text.js";
import { ApiError, apiPath, change, get, sleep } from "../../../lib/api.js";
import { command } from "../../../lib/format.js";
import { html } from "../../../lib/html.js";
import { href, navigate } from "../../../lib/router.js";
import { stackDenial } from "../../../lib/session.js";
import { shortCommit } from "./output.js";

/** @import { Action } from "../../../components/action.js" */
/** @import { ApiGitSource, GitCheckResponse, GitWebhookSecretResponse } from "../../../api-types.js" */

const POLL_INTERVAL_MS = 400;

/**
 * Returns why a check cannot be requested, or `null` if it can.
 * @param {ApiGitSource} source
 */
export const checkDenial = ({ Stack: stack, Status: status }) =>
  stackDenial(stack) ?? (status.Paused && "Deploys from the repository are paused. Resume them first.");

/**
 * Waits until the leader has looked at the branch, and says what it has found. The stack's page shows the deploy.
 * @param {string} stack
 * @param {GitCheckResponse} requested
 */
export async function reportCheck(stack, { Check: check }) {
  navigate(href(["stacks", stack]));
  for (;; await sleep(POLL_INTERVAL_MS)) {
    /** @type {ApiGitSource | undefined} */
    const source = await get(apiPath`/x/v1/git-sources/${stack}`).catch((error) => {
      // The next leader answers the check.
      if (!(error instanceof ApiError && error.status === 503)) throw error;
    });
    if (!source) continue;
    const { Running: running, Finished: finished, FetchError: error, CompletedCheck: completed, Paused: paused } = source.Status;
    if (source.Denial) throw new Error(source.Denial);
    if (completed >= check && error) throw new Error(`The repository cannot be read: ${error}`);
    if (running) return `Commit ${shortCommit(running.Commit)} is being deployed.`;
    if (completed >= check && finished) return `The branch is at commit ${shortCommit(finished.Commit)}, which ${finished.Error ? "has failed" : "is deployed"}.`;
    if (paused) throw new Error(`The stack ${stack} was paused meanwhile.`);
  }
}

/** @type {(stack: string) => Action<{}>} */
export const checkAction = (stack) => ({
  title: `Check the repository of ${stack}`,
  confirmLabel: "Check now",
  form: () => html`<p>If the branch has a new commit, it is deployed.</p>`,
  command: () => command("stack", "git", "check", stack),
  run: async () => reportCheck(stack, await change("POST", apiPath`/x/v1/git-sources/${stack}/check`)),
});

/** @type {(source: ApiGitSource) => Action<{}>} */
export const deployCommitAction = ({ Stack: stack, Spec: spec }) => ({
  title: `Deploy ${stack} again`,
  confirmLabel: "Deploy",
  form: () => html`
    <p>The branch's newest commit is deployed with the stored variables${!spec.KeepImageTags && ", and with the images that its tags name now"}.
      ${" "}Changes made by hand are undone. Services that do not change keep running.</p>`,
  command: () => command("stack", "git", "check", "--force", stack),
  run: async () => reportCheck(stack, await change("POST", apiPath`/x/v1/git-sources/${stack}/check?force=1`)),
});

/** @type {(stack: string) => Action<{}>} */
export const pauseAction = (stack) => ({
  title: `Pause the deploys of ${stack}`,
  confirmLabel: "Pause",
  form: () => html`<p>New commits are not deployed until you resume. A running deploy finishes, and the services keep running.</p>`,
  command: () => command("stack", "git", "pause", stack),
  run: async () => {
    await change("POST", apiPath`/x/v1/git-sources/${stack}/pause`, { Reason: "user" });
    return `The stack ${stack} deploys no new commits.`;
  },
});

/** @type {(source: ApiGitSource) => Action<{}>} */
export const resumeAction = ({ Stack: stack, Status: status }) => ({
  title: `Resume the deploys of ${stack}`,
  confirmLabel: "Resume",
  form: () => html`
    <p>The branch's commit is deployed at once, and new commits from now on.</p>
    ${status.Paused === "rollback" && html`<${Notice} tone="warning" title="This undoes the rollback">Push a fix or a revert first.<//>`}`,
  command: () => command("stack", "git", "resume", stack),
  run: async () => reportCheck(stack, await change("POST", apiPath`/x/v1/git-sources/${stack}/resume`)),
});

/** @type {(stack: string) => Action<{}>} */
export const unfollowAction = (stack) => ({
  title: `Stop following the repository of ${stack}`,
  confirmLabel: "Stop following",
  isDestructive: true,
  form: () => html`
    <p>The services keep running, and their file can be edited here. A running deploy stops where it is.</p>
    <p>The repository's settings and its webhook are removed. Its credentials stay as an ordinary secret, until you remove that.</p>`,
  command: () => command("stack", "unfollow", stack),
  run: async () => {
    await change("DELETE", apiPath`/x/v1/git-sources/${stack}`);
    return `The stack ${stack} no longer follows a repository.`;
  },
});

/** @param {{ stack: string, webhook: GitWebhookSecretResponse }} props */
function NewWebhook({ stack, webhook }) {
  const hosts = webhook.DashboardHost ? [webhook.DashboardHost] : webhook.Managers.map((ip) => `${ip.includes(":") ? `[${ip}]` : ip}:${webhook.Port}`);
  /** @type {(label: string, texts: string[]) => unknown} */
  const copyable = (label, texts) => html`
    <div class="field" role="group" aria-label=${label}>
      <span>${label}</span>
      ${texts.map((text) => html`<div class="command-line"><code>${text}</code><${CopyButton} text=${text} label=${`Copy: ${label}`} /></div>`)}
    </div>`;
  const problem = webhook.Port === 0 ? "The remote API is disabled on this manager, because its `api-port` is 0." : webhook.PortError;
  return html`
    <${Notice} tone="good" title="Copy the secret now: it is shown only once">
      Enter ${hosts.length > 1 ? "one" : "the"} URL and the secret in the repository's webhook settings, for push events.
    <//>
    ${copyable("URL", hosts.map((host) => `https://${host}${apiPath`/x/v1/git-sources/${stack}/webhook`}`))}
    ${copyable("Secret", [webhook.Secret])}
    ${!webhook.DashboardHost && (problem ? html`<${Notice} tone="warning" title="The git server cannot connect"><${Message} text=${problem} /><//>` : html`
      <p class="muted">The git server must reach this address and trust the cluster's CA. A dashboard that is published at a host name
        ${" "}takes the webhook there, with that name's certificate.</p>`)}`;
}

/** @type {(source: ApiGitSource) => Action<{}>} */
export const webhookAction = ({ Stack: stack, Webhook: exists }) => ({
  title: `Webhook of ${stack}`,
  confirmLabel: exists ? "Replace" : "Create",
  isDestructive: exists,
  form: () => html`<p>${exists ? "The current secret stops working at once." : "You get a URL and a secret for GitHub, GitLab, Gitea or Forgejo."}</p>`,
  command: () => command("stack", "git", "webhook", stack),
  run: async () => html`<${NewWebhook} stack=${stack} webhook=${await change("POST", apiPath`/x/v1/git-sources/${stack}/webhook-secret`)} />`,
});

/** @type {(stack: string) => Action<{}>} */
export const disableWebhookAction = (stack) => ({
  title: `Disable the webhook of ${stack}`,
  confirmLabel: "Disable",
  isDestructive: true,
  form: () => html`<p>Its requests are refused. New commits are still deployed at the next poll.</p>`,
  command: () => command("stack", "git", "webhook", "--disable", stack),
  run: async () => {
    await change("DELETE", apiPath`/x/v1/git-sources/${stack}/webhook-secret`);
    return `The webhook of ${stack} is disabled.`;
  },
});
