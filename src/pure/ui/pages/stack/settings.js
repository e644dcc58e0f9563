// The tab with the repository, the webhook and the limits of a stack.

import { ActionButton } from "../../components/action.js";
import { Card, Facts } from "../../components/layout.js";
import { Badge } from "../../components/status.js";
import { formatDuration } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { stackDenial } from "../../lib/session.js";
import { ChangeRepositoryButton } from "./git.js";
import { disableWebhookAction, unfollowAction, webhookAction } from "./git/actions.js";
import { followAction } from "./git/follow.js";
import { LimitsCard } from "./limits.js";

/** @import { ApiGitSource } from "../../api-types.js" */

/** @param {{ source: ApiGitSource }} props */
function RepositoryCards({ source }) {
  const { Stack: stack, Spec: spec, Webhook: hasWebhook } = source, reason = stackDenial(stack);
  const actions = html`
    <${ChangeRepositoryButton} source=${source} />
    <${ActionButton} disabledReason=${reason} action=${() => unfollowAction(stack)}>Stop following<//>`;
  const webhookActions = html`
    <${ActionButton} disabledReason=${reason} action=${() => webhookAction(source)}>${hasWebhook ? "Replace secret" : "Create webhook"}<//>
    ${hasWebhook && html`<${ActionButton} disabledReason=${reason} action=${() => disableWebhookAction(stack)}>Disable<//>`}`;
  return html`
    <${Card} title="Git repository" actions=${actions}>
      <${Facts} items=${[
        ["Repository", spec.Url], ["Branch", spec.Branch ?? "the default branch"], ["Files", spec.Files.join(", ")],
        ["Profiles", spec.Profiles.join(", ")], ["Credentials", spec.Credentials], ["Registries", Object.keys(spec.RegistryAuth ?? {}).join(", ")],
        ["Variables", Object.keys(spec.Variables).join(", ")], ["Set up by", source.Owner],
      ]} />
    <//>
    <${Card} title=${html`<span class="row">Webhook${hasWebhook && html`<${Badge} tone="good">enabled<//>`}</span>`} actions=${webhookActions}>
      <p class="muted">The branch is polled every ${formatDuration(spec.Interval / 1e6)}. With a webhook, a push is deployed at once.</p>
    <//>`;
}

/** @param {{ stack: string, source?: ApiGitSource }} props */
export const SettingsTab = ({ stack, source }) => html`
  ${source ? html`<${RepositoryCards} source=${source} />` : html`
    <${Card} title="Git repository"
      actions=${html`<${ActionButton} disabledReason=${stackDenial(stack)} action=${() => followAction(stack)}>Follow a repository<//>`}>
      <p class="muted">This stack follows no repository. With one, each push is built and deployed.</p>
    <//>`}
  <${LimitsCard} stack=${stack} />`;
