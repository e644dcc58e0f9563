// The page of one secret or config.

import { ActionButton } from "../../components/action.js";
import { Card, Columns, EmptyState, Facts, Loaded, Page } from "../../components/layout.js";
import { StackLink } from "../../components/links.js";
import { Badge } from "../../components/status.js";
import { Table } from "../../components/table.js";
import { CodeBlock, CommandLine, CopyButton, RelativeTime } from "../../components/text.js";
import { apiPath } from "../../lib/api.js";
import { capitalize, command, formatBytes } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useResource } from "../../lib/resource.js";
import { href } from "../../lib/router.js";
import { may } from "../../lib/session.js";
import { removePayload, STACK_LABEL } from "./actions.js";
import { CONSUMER_KINDS, ConsumerName, isUnused } from "./consumers.js";
import { PayloadBadges } from "./list.js";

/** @import { Column } from "../../components/table.js" */
/** @import { SecretOrConfigConsumerResponse, SecretOrConfigDetails } from "../../api-types.js" */
/** @import { PayloadKind } from "./types.js" */
/** @typedef {{ kind: PayloadKind, payload: SecretOrConfigDetails }} PayloadProps */

/** A config has up to a megabyte and never changes, so only its consumers are worth reading again. */
const REFRESH_INTERVAL_MS = 15000;

/** @type {Column<SecretOrConfigConsumerResponse>[]} */
const CONSUMER_COLUMNS = [
  { label: "Consumer", cell: (consumer) => html`<${ConsumerName} consumer=${consumer} />` },
  { label: "Purpose", cell: (consumer) => html`<span class="muted">${CONSUMER_KINDS[consumer.Kind]?.purpose}</span>` },
];

/** @param {PayloadProps} props */
function Consumers({ kind, payload }) {
  const empty = isUnused(payload) && html`<${EmptyState} icon=${kind} title="Nothing uses this ${kind}">No service, rollback or setting needs it.<//>`;
  return html`
    <${Card} title="Used by">
      ${payload.ConsumersHidden && html`<p class="muted">This list has only what your account may see.</p>`}
      ${payload.Managed && html`<p class="muted">The cluster creates and removes this secret for its ACME certificates.</p>`}
      <${Table} label="Consumers" columns=${CONSUMER_COLUMNS} rows=${payload.Consumers} empty=${empty}
        rowKey=${(/** @type {SecretOrConfigConsumerResponse} */ consumer) => `${consumer.Kind} ${consumer.Name}`} />
    <//>`;
}

/** @param {{ payload: SecretOrConfigDetails }} props */
function Content({ payload: { Name, Content: content } }) {
  if (!content) return html`<${Card} title="Content"><p class="muted">Only accounts that may change this config can read its content.</p><//>`;
  if (content.Text === null) return html`<${Card} title="Content"><p class="muted">This config has binary data.</p><//>`;
  return html`
    <${Card} title="Content" actions=${html`<${CopyButton} text=${content.Text} label="Copy the content" />`}>
      <${CodeBlock} label="Content of ${Name}">${content.Text}<//>
    <//>`;
}

/**
 * Says how to give the services a new value, since secrets and configs are immutable.
 * @param {PayloadProps} props
 */
function Rotation({ kind, payload: { Name, Stack, Consumers: consumers } }) {
  const service = consumers.find(({ Kind }) => Kind === "service")?.Name ?? "SERVICE";
  return html`
    <${Card} title="Changing it">
      <p class="muted">A ${kind} cannot be changed, nor removed while containers use it. Replacing it restarts their tasks.</p>
      ${Stack ? html`<p>If the file of <${StackLink} name=${Stack} /> defines it, change its source and deploy the stack again.</p>` : html`
        <p>Create a new ${kind}, and give it to each service at the same target:</p>
        <${CommandLine} command=${command("service", "update", `--${kind}-rm`, Name, `--${kind}-add`, "source=NEW,target=TARGET", service)} />`}
    <//>`;
}

/** @param {PayloadProps} props */
function Details({ kind, payload }) {
  const labels = Object.entries(payload.Labels).filter(([key]) => key !== STACK_LABEL);
  const facts = [
    ["Stack", payload.Stack && html`<${StackLink} name=${payload.Stack} />`],
    ["Created", html`<${RelativeTime} time=${payload.CreatedAt} />`],
    ["Value", kind === "secret" && "never shown"],
    ["Size", payload.Content && formatBytes(payload.Content.Bytes)],
    ["Template", payload.Template && "filled in for each task"],
    ["ID", html`<code>${payload.ID}</code>`],
    ["Labels", labels.length > 0 && html`<div class="row">${labels.map(([key, value]) => html`<${Badge}>${key}=${value}<//>`)}</div>`],
  ];
  const audit = may("administer") && html`<a href=${href(["activity", "audit"], { what: kind, name: payload.Name })}>Audit log</a>`;
  return html`
    <${Columns} hasAside>
      <div class="stacked"><${Consumers} kind=${kind} payload=${payload} />${kind === "config" && html`<${Content} payload=${payload} />`}</div>
      <div class="stacked">
        <${Card} title="Details" actions=${audit}><${Facts} items=${facts} /><//>
        ${payload.Removal === "in-use" && html`<${Rotation} kind=${kind} payload=${payload} />`}
      </div>
    <//>`;
}

/** @param {{ kind: PayloadKind, name: string }} props */
export function PayloadPage({ kind, name }) {
  const resource = useResource(apiPath`/x/v1/${kind}s/${name}`, {}, { intervalMs: REFRESH_INTERVAL_MS });
  /** @type {SecretOrConfigDetails | undefined} */
  const payload = resource.data;
  const isRemovable = payload?.Removal === "possible" || payload?.Removal === "needs-force";
  return html`
    <${Page} title=${payload?.Name ?? name} parents=${[[`${capitalize(kind)}s`, href([`${kind}s`])]]}
      status=${payload && html`${isUnused(payload) && html`<${Badge} tone="idle">unused<//>`}<${PayloadBadges} payload=${payload} />`}
      actions=${isRemovable && html`<${ActionButton} kind="danger" action=${() => removePayload(kind, payload)}>Remove<//>`}>
      <${Loaded} resource=${resource}>${(/** @type {SecretOrConfigDetails} */ data) => html`<${Details} kind=${kind} payload=${data} />`}<//>
    <//>`;
}
