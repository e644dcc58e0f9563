// Tokens and client certificates, with their expiry and last use.

import { ActionButton } from "../../components/action.js";
import { FilterInput, useFilter } from "../../components/form.js";
import { Card, EmptyState } from "../../components/layout.js";
import { Badge } from "../../components/status.js";
import { Table } from "../../components/table.js";
import { RelativeTime } from "../../components/text.js";
import { html } from "../../lib/html.js";
import { useResource } from "../../lib/resource.js";
import { href } from "../../lib/router.js";
import { removeKey } from "./key-actions.js";

/** @import { Column } from "../../components/table.js" */
/** @import { Children } from "../../types.js" */
/** @import { AccountKeyResponse, AccountResponse, KeyUsageResponse } from "../../api-types.js" */
/** @typedef {{ account: AccountResponse, key: AccountKeyResponse }} KeyRow */

/** The manager searches the audit log for the last use, so it is read rarely. */
const USAGE_INTERVAL_MS = 60000;

/** @returns {KeyUsageResponse | undefined} */
export const useKeyUsage = () => useResource("/x/v1/audit/keys", {}, { intervalMs: USAGE_INTERVAL_MS }).data;

/** @param {{ name: string }} props */
export const AccountLink = ({ name }) => html`<a href=${href(["access", "accounts", name])}>${name}</a>`;

/**
 * Returns the newest recorded use of any of these keys.
 * @param {AccountKeyResponse[]} keys
 * @param {KeyUsageResponse | undefined} usage
 */
const lastUseOf = (keys, usage) => keys.flatMap(({ ID }) => usage?.Keys[ID] ?? []).sort((a, b) => Date.parse(b.At) - Date.parse(a.At))[0];

/**
 * The column with the last use of the keys of each row.
 * @template Row
 * @param {KeyUsageResponse | undefined} usage
 * @param {(row: Row) => AccountKeyResponse[]} keysOf
 * @returns {Column<Row>}
 */
export const lastUseColumn = (usage, keysOf) => ({
  label: "Last used", isSecondary: true, sortBy: (row) => Date.parse(lastUseOf(keysOf(row), usage)?.At ?? "") || 0,
  cell: (row) => {
    const use = lastUseOf(keysOf(row), usage);
    if (use) return html`<${RelativeTime} time=${use.At} /> <span class="muted">from ${use.From}</span>`;
    return usage && keysOf(row).length > 0 && html`<span class="muted">${usage.SearchedSince ? "not recently" : "never"}</span>`;
  },
});

/** @param {{ accountKey: AccountKeyResponse }} props */
function Expiry({ accountKey: { Until, Ended, ExpiresSoon } }) {
  const time = html`<${RelativeTime} time=${Until} />`;
  return Ended ? html`<${Badge} tone="idle">expired<//>` : ExpiresSoon ? html`<${Badge} tone="warning">${time}<//>` : time;
}

/** @param {{ rows: KeyRow[], showsAccount?: boolean, empty?: Children }} props */
export function KeyTable({ rows, showsAccount, empty }) {
  /** @type {(Column<KeyRow> | false | undefined)[]} */
  const columns = [
    showsAccount && { label: "Account", sortBy: ({ account }) => account.Name, cell: ({ account }) => html`<div class="long-name"><${AccountLink} name=${account.Name} /></div>` },
    { label: "Key", cell: ({ key }) => html`<div class="row">${key.Kind}<span class="mono muted">${key.ID}</span>${key.Current && html`<${Badge}>your login<//>`}</div>` },
    { label: "Created", isSecondary: true, sortBy: ({ key }) => Date.parse(key.From), cell: ({ key }) => html`<${RelativeTime} time=${key.From} />` },
    { label: "Expires", sortBy: ({ key }) => Date.parse(key.Until), cell: ({ key }) => html`<${Expiry} accountKey=${key} />` },
    lastUseColumn(useKeyUsage(), (/** @type {KeyRow} */ { key }) => [key]),
    {
      label: "Actions", hidesLabel: true, isNumeric: true, isSecondary: showsAccount,
      cell: ({ account, key }) => html`<${ActionButton} label="Remove the ${key.Kind} ${key.ID}" action=${() => removeKey(account, key)}>Remove<//>`,
    },
  ];
  return html`<${Table} label="Tokens and certificates" columns=${columns} rows=${rows} rowKey=${(/** @type {KeyRow} */ { key }) => key.ID} empty=${empty} />`;
}

export const LastUseNote = () => html`<p class="muted">The last use comes from the audit log. A key that only reads may have been used up to 12 hours later.</p>`;

/** @param {{ accounts: AccountResponse[] }} props */
export function AllKeys({ accounts }) {
  const matches = useFilter(), all = accounts.flatMap((account) => account.Keys.map((key) => ({ account, key })));
  if (all.length === 0) {
    return html`<${Card}><${EmptyState} icon="secret" title="No tokens or certificates yet">Create a token on the page of an <a href="#/access">account</a>.<//><//>`;
  }
  // The valid keys come first, beginning with the next one to expire.
  const rows = all.filter(({ account, key }) => matches(account.Name, key.ID, key.Kind))
    .sort((a, b) => Number(a.key.Ended) - Number(b.key.Ended) || Date.parse(a.key.Until) - Date.parse(b.key.Until));
  return html`<div class="row"><${FilterInput} label="Filter keys" /></div><${Card}><${KeyTable} rows=${rows} showsAccount /><//><${LastUseNote} />`;
}
