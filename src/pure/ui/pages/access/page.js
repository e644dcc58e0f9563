// `#/access[/keys|/providers]` and `#/access/accounts/NAME`, for admins. Other accounts see their own roles.

import { ActionButton } from "../../components/action.js";
import { Loaded, Page, Tabs } from "../../components/layout.js";
import { html } from "../../lib/html.js";
import { useResource } from "../../lib/resource.js";
import { may } from "../../lib/session.js";
import { addAccount } from "./account-actions.js";
import { AccountPage } from "./account.js";
import { AccountList } from "./accounts.js";
import { AllKeys } from "./keys.js";
import { OwnAccess } from "./own-access.js";
import { addProvider } from "./provider-actions.js";
import { ProviderList } from "./providers.js";

/** @import { AccountResponse } from "../../api-types.js" */

/** @param {{ tab: string }} props */
function Administration({ tab }) {
  const resource = useResource("/x/v1/users");
  const [view, segment] = tab === "keys" ? [AllKeys, tab] : tab === "providers" ? [ProviderList, tab] : [AccountList, ""];
  const add = tab === "providers" ? html`<${ActionButton} kind="primary" action=${addProvider}>Add a provider<//>`
    : html`<${ActionButton} kind="primary" action=${addAccount}>Add an account<//>`;
  return html`
    <${Page} title="Access" subtitle="Who may use the cluster from other machines. Root on a manager needs no account." actions=${add}>
      <${Tabs} base=${["access"]} current=${segment} tabs=${[["", "Accounts"], ["keys", "Keys"], ["providers", "Identity providers"]]} />
      <${Loaded} resource=${resource}>${(/** @type {AccountResponse[]} */ accounts) => html`<${view} accounts=${accounts} />`}<//>
    <//>`;
}

/** @param {import("../../types.js").PageProps} props */
export default function AccessPage({ path: [tab = "", name] }) {
  if (!may("administer")) return html`<${OwnAccess} />`;
  return tab === "accounts" && name ? html`<${AccountPage} key=${name} name=${name} />` : html`<${Administration} tab=${tab} />`;
}
