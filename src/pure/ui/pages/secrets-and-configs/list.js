// The list of secrets or of configs.

import { ActionButton } from "../../components/action.js";
import { FilterCheckbox, FilterInput, useFilter } from "../../components/form.js";
import { Card, EmptyState, Loaded, Page } from "../../components/layout.js";
import { StackLink } from "../../components/links.js";
import { Badge } from "../../components/status.js";
import { Table } from "../../components/table.js";
import { RelativeTime } from "../../components/text.js";
import { capitalize, plural } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useResource } from "../../lib/resource.js";
import { href, useQueryParameter } from "../../lib/router.js";
import { createSecretOrConfig, ownerChoices } from "./actions.js";
import { ConsumerName, isUnused } from "./consumers.js";

/** @import { Column } from "../../components/table.js" */
/** @import { SecretOrConfigSummary } from "../../api-types.js" */
/** @import { SecretOrConfigKind } from "./types.js" */

const MAX_LISTED_CONSUMERS = 3;
const PURPOSES = {
  secret: "Passwords, keys and certificates for containers. Their values are never shown.",
  config: "Files for containers, stored in the cluster.",
};

/** @param {{ object: SecretOrConfigSummary }} props */
export const SecretOrConfigBadges = ({ object }) => html`
  ${object.Shared && html`<${Badge}>shared with all stacks<//>`}${object.Managed && html`<${Badge}>managed by the cluster<//>`}`;

/**
 * The first few consumers. Those that only a rollback has are listed if there are no others.
 * @param {{ object: SecretOrConfigSummary }} props
 */
export function ConsumerSummary({ object }) {
  if (isUnused(object)) return html`<${Badge} tone="idle">unused<//>`;
  const current = object.Consumers.filter((consumer) => consumer.Current);
  const all = current.length > 0 ? current : object.Consumers, rest = all.length - MAX_LISTED_CONSUMERS;
  if (all.length === 0) return html`<span class="muted">${object.Managed ? "the cluster" : "nothing that you may see"}</span>`;
  return html`
    ${all.slice(0, MAX_LISTED_CONSUMERS).map((consumer, index) => html`${index > 0 && ", "}<${ConsumerName} consumer=${consumer} />`)}
    ${rest > 0 && html`<span class="muted"> and ${rest} more</span>`}`;
}

/** @param {{ kind: SecretOrConfigKind, objects: SecretOrConfigSummary[] }} props */
function SecretOrConfigTable({ kind, objects }) {
  const matches = useFilter(), [onlyUnused] = useQueryParameter("unused");
  const rows = objects.filter((row) => (!onlyUnused || isUnused(row)) && matches(row.Name, row.Stack, ...row.Consumers.map(({ Name }) => Name)));
  /** @type {Column<SecretOrConfigSummary>[]} */
  const columns = [
    {
      label: "Name", sortBy: (row) => row.Name,
      cell: (row) => html`<div class="row long-name"><a href=${href([`${kind}s`, row.Name])}>${row.Name}</a><${SecretOrConfigBadges} object=${row} /></div>`,
    },
    { label: "Stack", isSecondary: true, sortBy: (row) => row.Stack, cell: (row) => row.Stack && html`<${StackLink} name=${row.Stack} />` },
    { label: "Used by", sortBy: (row) => row.Consumers.length, cell: (row) => html`<${ConsumerSummary} object=${row} />` },
    { label: "Created", isSecondary: true, sortBy: (row) => Date.parse(row.CreatedAt), cell: (row) => html`<${RelativeTime} time=${row.CreatedAt} />` },
  ];
  return html`
    <div class="row">
      <${FilterInput} label="Filter ${kind}s" /><${FilterCheckbox} label="Only unused" parameter="unused" />
      <span class="muted">${plural(objects.length, kind)}, ${objects.filter(isUnused).length} unused</span>
    </div>
    <${Card}><${Table} label="${capitalize(kind)}s" columns=${columns} rows=${rows} rowKey=${(/** @type {SecretOrConfigSummary} */ row) => row.ID} /><//>`;
}

/** @param {{ kind: SecretOrConfigKind }} props */
export function SecretOrConfigList({ kind }) {
  const resource = useResource(`/x/v1/${kind}s`), reason = ownerChoices().length === 0 && "This needs the role deployer. An admin can grant it under Access.";
  const create = html`<${ActionButton} kind="primary" disabledReason=${reason} action=${() => createSecretOrConfig(kind)}>Create a ${kind}<//>`;
  const empty = html`
    <${Card}>
      <${EmptyState} icon=${kind} title="No ${kind}s yet">
        A stack creates the ${kind}s that its file lists under <code>${kind}s:</code>.
      <//>
    <//>`;
  return html`
    <${Page} title="${capitalize(kind)}s" subtitle=${PURPOSES[kind]} actions=${create}>
      <${Loaded} resource=${resource}>
        ${(/** @type {SecretOrConfigSummary[]} */ objects) => (objects.length === 0 ? empty : html`<${SecretOrConfigTable} kind=${kind} objects=${objects} />`)}
      <//>
    <//>`;
}
