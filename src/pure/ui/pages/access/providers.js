// The OIDC identity providers, with the roles of their logins.

import { ActionButton } from "../../components/action.js";
import { Card, EmptyState, Facts, Loaded } from "../../components/layout.js";
import { Badge } from "../../components/status.js";
import { Table } from "../../components/table.js";
import { command } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useResource } from "../../lib/resource.js";
import { SuspensionNotice } from "./accounts.js";
import { grantText } from "./grants.js";
import { AccountLink } from "./keys.js";
import { claimsOf, claimGrantText, enableProvider, grantToLogins, removeProvider, revokeFromLogins } from "./provider-actions.js";
import { isOwnProvider } from "./warnings.js";

/** @import { Column } from "../../components/table.js" */
/** @import { AccountResponse, ClaimGrant, IdentityProviderResponse } from "../../api-types.js" */

/** @param {{ provider: IdentityProviderResponse, accounts: AccountResponse[] }} props */
function ProviderCard({ provider, accounts }) {
  const { Name, Issuer, Audience, Client, Scopes, Grants, Suspended } = provider;
  const target = { ...provider, isOwn: isOwnProvider(provider, accounts) };
  /** @type {Column<ClaimGrant>[]} */
  const columns = [
    { label: "Logins with the claims", cell: (grant) => html`<div class="row">${claimsOf(grant).map((claim) => html`<${Badge}>${claim}<//>`)}</div>` },
    { label: "Get", cell: ({ Role, Account }) => (Role ? grantText(Role) : html`<span class="linked-text">the roles of <${AccountLink} name=${Account} /></span>`) },
    {
      label: "Actions", hidesLabel: true, isNumeric: true,
      cell: (grant) => html`<${ActionButton} label="Revoke ${claimGrantText(grant)}" action=${() => revokeFromLogins(target, grant)}>Revoke<//>`,
    },
  ];
  const actions = html`
    ${Suspended && html`<${Badge} tone="warning">suspended<//><${ActionButton} label="Enable ${Name}" action=${() => enableProvider(provider)}>Enable<//>`}
    <${ActionButton} label="Grant a role to logins of ${Name}" action=${() => grantToLogins(provider)}>Grant a role<//>
    <${ActionButton} kind="danger" label="Remove ${Name}" action=${() => removeProvider(target)}>Remove<//>`;
  return html`
    <${Card} title=${Name} actions=${actions}>
      <${Facts} items=${[["Issuer", Issuer], ["Audience", Audience], ["Client ID", Client], ["Scopes", Scopes?.join(", ")]]} />
      <${Table} label="Roles of logins of ${Name}" columns=${columns} rows=${Grants} rowKey=${claimGrantText}
        empty=${html`<p class="muted">Logins from this provider have no permissions yet.</p>`} />
    <//>`;
}

/** @param {{ accounts: AccountResponse[] }} props */
export function ProviderList({ accounts }) {
  const empty = html`
    <${Card}>
      <${EmptyState} icon="access" title="No identity providers yet" command=${command("provider", "add", "NAME", "--issuer", "URL", "--audience", "TEXT")}>
        With OIDC, people log in by single sign-on, and CI pipelines need no stored token.
      <//>
    <//>`;
  /** @param {IdentityProviderResponse[]} providers */
  const list = (providers) => html`
    ${providers.some((provider) => provider.Suspended) && html`<${SuspensionNotice} />`}
    ${providers.length === 0 ? empty : providers.map((provider) => html`<${ProviderCard} key=${provider.Name} provider=${provider} accounts=${accounts} />`)}`;
  return html`<${Loaded} resource=${useResource("/x/v1/providers")}>${list}<//>`;
}
