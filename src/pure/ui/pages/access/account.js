// The page of one account.

import { ActionButton } from "../../components/action.js";
import { Card, EmptyState, Loaded, Page } from "../../components/layout.js";
import { Table } from "../../components/table.js";
import { html } from "../../lib/html.js";
import { useResource } from "../../lib/resource.js";
import { href } from "../../lib/router.js";
import { LimitsButton } from "../stack/limits.js";
import { disableAccount, enableAccount, grantRole, removeAccount, revokeRole } from "./account-actions.js";
import { AccountBadges, SuspensionNotice } from "./accounts.js";
import { GRANT_COLUMNS, grantText } from "./grants.js";
import { createToken } from "./key-actions.js";
import { KeyTable, LastUseNote } from "./keys.js";

/** @import { AccountResponse, RoleGrant } from "../../api-types.js" */

/** @param {{ account: AccountResponse }} props */
function AccountDetails({ account }) {
  const revoke = {
    label: "Actions", hidesLabel: true, isNumeric: true,
    cell: (/** @type {RoleGrant} */ grant) => html`
      ${grant.Role === "deployer" && grant.Stack && html`<${LimitsButton} stack=${grant.Stack}>Limits<//> `}
      <${ActionButton} label="Revoke ${grantText(grant)}" action=${() => revokeRole(account, grant)}>Revoke<//>`,
  };
  const columns = [...GRANT_COLUMNS.map((column) => ({ ...column, isSecondary: column.label === "Allows" })), revoke];
  const noRole = html`<${EmptyState} title="No role yet">The account can do nothing until it has one.<//>`;
  const noKey = html`<${EmptyState} title="No token or certificate yet">A token logs in to this dashboard, and works with swarm and docker.<//>`;
  return html`
    ${account.Suspended && html`<${SuspensionNotice} />`}
    <${Card} title="Roles" actions=${html`<${ActionButton} action=${() => grantRole(account)}>Grant a role<//>`}>
      <${Table} label="Roles" columns=${columns} rows=${account.Grants} rowKey=${grantText} empty=${noRole} />
    <//>
    <${Card} title="Tokens and certificates" actions=${html`<${ActionButton} action=${() => createToken(account)}>Create a token<//>`}>
      <${KeyTable} rows=${account.Keys.map((key) => ({ account, key }))} empty=${noKey} />
    <//>
    ${account.Keys.length > 0 && html`<${LastUseNote} />`}`;
}

/** @param {{ name: string }} props */
export function AccountPage({ name }) {
  const resource = useResource("/x/v1/users");
  /** @type {AccountResponse | undefined} */
  const account = resource.data?.find((/** @type {AccountResponse} */ { Name }) => Name === name);
  const actions = html`
    <a class="button" href=${href(["activity", "audit"], { who: name })}>Audit log</a>
    ${account && html`
      <${ActionButton} action=${() => (account.Disabled ? enableAccount : disableAccount)(account)}>${account.Disabled ? "Enable" : "Disable"}<//>
      <${ActionButton} kind="danger" label="Remove the account" action=${() => removeAccount(account)}>Remove<//>`}`;
  const missing = html`<${Card}><${EmptyState} icon="access" title="There is no such account">It may have been removed. The audit log keeps what it did.<//><//>`;
  return html`
    <${Page} title=${name} parents=${[["Access", "#/access"]]} status=${account && html`<${AccountBadges} account=${account} />`} actions=${actions}>
      <${Loaded} resource=${resource}>${() => (account ? html`<${AccountDetails} account=${account} />` : missing)}<//>
    <//>`;
}
