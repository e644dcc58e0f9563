// The list of accounts.

import { FilterInput, useFilter } from "../../components/form.js";
import { Card, EmptyState, Notice } from "../../components/layout.js";
import { Badge } from "../../components/status.js";
import { Table } from "../../components/table.js";
import { command, plural } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { grantText } from "./grants.js";
import { AccountLink, lastUseColumn, useKeyUsage } from "./keys.js";
import { isOwnAccount } from "./warnings.js";

/** @import { Column } from "../../components/table.js" */
/** @import { AccountResponse } from "../../api-types.js" */

/** @param {AccountResponse} account */
const hasExpiringKey = ({ Disabled, Keys }) => !Disabled && Keys.some((key) => key.ExpiresSoon);

/** @param {{ account: AccountResponse }} props */
export const AccountBadges = ({ account }) => html`
  ${account.Suspended ? html`<${Badge} tone="warning">suspended<//>` : account.Disabled && html`<${Badge} tone="idle">disabled<//>`}
  ${account.Program && html`<${Badge}>program<//>`}${isOwnAccount(account) && html`<${Badge}>you<//>`}`;

export const SuspensionNotice = () => html`
  <${Notice} tone="warning" title="A restore or recovery has suspended access">
    Roles and keys that were revoked since the backup may be back. Review those of each suspended account or provider, then enable or remove it.
  <//>`;

/** @param {{ account: AccountResponse }} props */
function KeySummary({ account }) {
  const valid = account.Keys.filter((key) => !key.Ended), tokens = valid.filter((key) => key.Kind === "token").length;
  const counts = [tokens > 0 && plural(tokens, "token"), valid.length > tokens && plural(valid.length - tokens, "certificate")];
  return html`
    <div class="row">
      ${counts.filter(Boolean).join(", ") || html`<span class="muted">none</span>`}
      ${hasExpiringKey(account) && html`<${Badge} tone="warning">expires soon<//>`}
    </div>`;
}

/** @param {{ accounts: AccountResponse[] }} props */
export function AccountList({ accounts }) {
  const matches = useFilter(), usage = useKeyUsage();
  if (accounts.length === 0) {
    return html`
      <${Card}>
        <${EmptyState} icon="access" title="No accounts yet" command=${command("user", "add", "NAME")}>
          Give each person and each CI pipeline an account, with a role for the whole cluster or for one stack.
        <//>
      <//>`;
  }
  /** @type {Column<AccountResponse>[]} */
  const columns = [
    {
      label: "Account", sortBy: (account) => account.Name,
      cell: (account) => html`<div class="row long-name"><${AccountLink} name=${account.Name} /><${AccountBadges} account=${account} /></div>`,
    },
    { label: "Roles", cell: ({ Grants }) => Grants.map(grantText).join("; ") || html`<span class="muted">none</span>` },
    { label: "Valid keys", cell: (account) => html`<${KeySummary} account=${account} />` },
    lastUseColumn(usage, (/** @type {AccountResponse} */ account) => account.Keys),
  ];
  /** @param {AccountResponse} account */
  const needsAttention = (account) => Number(account.Suspended || hasExpiringKey(account));
  const rows = accounts.filter(({ Name, Grants }) => matches(Name, ...Grants.map(grantText))).sort((a, b) => needsAttention(b) - needsAttention(a));
  return html`
    ${accounts.some((account) => account.Suspended) && html`<${SuspensionNotice} />`}
    <div class="row"><${FilterInput} label="Filter accounts" /></div>
    <${Card}><${Table} label="Accounts" columns=${columns} rows=${rows} rowKey=${(/** @type {AccountResponse} */ account) => account.Name} /><//>`;
}
