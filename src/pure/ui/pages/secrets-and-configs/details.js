// The page of one secret or config.

import { ActionButton } from "../../components/action.js";
import { Card, Columns, EmptyState, Facts, Loaded, Page } from "../../components/layout.js";
import { StackLink } from "../../components/links.js";
import { Badge } from "../../components/status.js";
import { Table } from "../../components/table.js";
import { CodeBlock, CopyButton, RelativeTime } from "../../components/text.js";
import { apiPath } from "../../lib/api.js";
import { capitalize, formatBytes } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useResource } from "../../lib/resource.js";
import { href } from "../../lib/router.js";
import { may, stackDenial } from "../../lib/session.js";
import { removeSecretOrConfig, STACK_LABEL } from "./actions.js";
import { CONSUMER_KINDS, ConsumerName, isUnused } from "./consumers.js";
import { SecretOrConfigBadges } from "./list.js";
import { setValueAction } from "./set-value.js";

/** @import { Column } from "../../components/table.js" */
/** @import { SecretOrConfigConsumerResponse, SecretOrConfigDetails } from "../../api-types.js" */
/** @import { SecretOrConfigKind } from "./types.js" */
/** @typedef {{ kind: SecretOrConfigKind, object: SecretOrConfigDetails }} SecretOrConfigProps */

/** A config has up to a megabyte and seldom changes. */
const REFRESH_INTERVAL_MS = 15000;

/** @type {Column<SecretOrConfigConsumerResponse>[]} */
const CONSUMER_COLUMNS = [
  { label: "Consumer", cell: (consumer) => html`<${ConsumerName} consumer=${consumer} />` },
  { label: "Purpose", cell: (consumer) => html`<span class="muted">${CONSUMER_KINDS[consumer.Kind]?.purpose}</span>` },
];

/** @param {SecretOrConfigProps} props */
function Consumers({ kind, object }) {
  const empty = isUnused(object) && html`<${EmptyState} icon=${kind} title="Nothing uses this ${kind}">No service, rollback or setting needs it.<//>`;
  return html`
    <${Card} title="Used by">
      ${object.ConsumersHidden && html`<p class="muted">This list has only what your account may see.</p>`}
      ${object.Managed && html`<p class="muted">The cluster creates and removes this secret for its ACME certificates.</p>`}
      <${Table} label="Consumers" columns=${CONSUMER_COLUMNS} rows=${object.Consumers} empty=${empty}
        rowKey=${(/** @type {SecretOrConfigConsumerResponse} */ consumer) => `${consumer.Kind} ${consumer.Name}`} />
    <//>`;
}

/** @param {{ object: SecretOrConfigDetails }} props */
function Content({ object: { Name, Content: content } }) {
  if (!content) return html`<${Card} title="Content"><p class="muted">Only accounts that may change this config can read its content.</p><//>`;
  if (content.Text === null) return html`<${Card} title="Content"><p class="muted">This config has binary data.</p><//>`;
  return html`
    <${Card} title="Content" actions=${html`<${CopyButton} text=${content.Text} label="Copy the content" />`}>
      <${CodeBlock} label="Content of ${Name}">${content.Text}<//>
    <//>`;
}

/** @param {SecretOrConfigProps} props */
function Buttons({ kind, object }) {
  const denial = object.Removal === "forbidden" && (stackDenial(object.Stack) ?? `Your account may not change this ${kind}, or something that uses it.`);
  const replace = () => setValueAction(kind, { name: object.Name, replaces: true, text: object.Content?.Text ?? "" });
  return html`
    <${ActionButton} kind="primary" action=${replace} disabledReason=${denial || (object.Managed && "The cluster manages this secret.")}>
      ${kind === "secret" ? "Replace value" : "Edit content"}
    <//>
    <${ActionButton} kind="danger" action=${() => removeSecretOrConfig(kind, object)}
      disabledReason=${denial || (object.Removal === "in-use" && `A ${kind} cannot be removed while containers use it.`)}>Remove<//>`;
}

/** @param {SecretOrConfigProps} props */
function Details({ kind, object }) {
  const labels = Object.entries(object.Labels).filter(([key]) => key !== STACK_LABEL);
  const facts = [
    ["Stack", object.Stack && html`<${StackLink} name=${object.Stack} />`],
    ["Created", html`<${RelativeTime} time=${object.CreatedAt} />`],
    ["Value", kind === "secret" && "never shown"],
    ["Size", object.Content && formatBytes(object.Content.Bytes)],
    ["Template", object.Template && "filled in for each task"],
    ["ID", html`<code>${object.ID}</code>`],
    ["Labels", labels.length > 0 && html`<div class="row">${labels.map(([key, value]) => html`<${Badge}>${key}=${value}<//>`)}</div>`],
  ];
  const audit = may("administer") && html`<a href=${href(["activity", "audit"], { what: kind, name: object.Name })}>Audit log</a>`;
  return html`
    <${Columns} hasAside>
      <div class="stacked"><${Consumers} kind=${kind} object=${object} />${kind === "config" && html`<${Content} object=${object} />`}</div>
      <div class="stacked"><${Card} title="Details" actions=${audit}><${Facts} items=${facts} /><//></div>
    <//>`;
}

/** @param {{ kind: SecretOrConfigKind, name: string }} props */
export function SecretOrConfigPage({ kind, name }) {
  const resource = useResource(apiPath`/x/v1/${kind}s/${name}`, {}, { intervalMs: REFRESH_INTERVAL_MS });
  /** @type {SecretOrConfigDetails | undefined} */
  const object = resource.data;
  return html`
    <${Page} title=${object?.Name ?? name} parents=${[[`${capitalize(kind)}s`, href([`${kind}s`])]]}
      status=${object && html`${isUnused(object) && html`<${Badge} tone="idle">unused<//>`}<${SecretOrConfigBadges} object=${object} />`}
      actions=${object && html`<${Buttons} kind=${kind} object=${object} />`}>
      <${Loaded} resource=${resource}>${(/** @type {SecretOrConfigDetails} */ data) => html`<${Details} kind=${kind} object=${data} />`}<//>
    <//>`;
}
