// The warnings before admins take away their own access, and after a change that clients cannot use yet.

import { Notice } from "../../components/layout.js";
import { Message } from "../../components/text.js";
import { html } from "../../lib/html.js";
import { account } from "../../lib/session.js";

/** @import { Children } from "../../types.js" */
/** @import { AccountResponse, IdentityProviderResponse, RemoteApiPortStatus } from "../../api-types.js" */

/**
 * Whether this dashboard is authenticated as an account, by one of its keys or by a linked login.
 * @param {AccountResponse} stored
 */
export const isOwnAccount = ({ Name, Keys }) => Keys.some((key) => key.Current) || (account.value?.HasSession === true && account.value.Name === Name);

/**
 * Whether the user of this dashboard may have logged in through an identity provider.
 * @param {IdentityProviderResponse} provider
 * @param {AccountResponse[]} accounts
 */
export function isOwnProvider({ Name, Grants }, accounts) {
  const { Name: own = "", HasSession } = account.value ?? {};
  if (!HasSession || accounts.some(({ Keys }) => Keys.some((key) => key.Current))) return false;
  return own.startsWith(`${Name}:`) || Grants.some((grant) => grant.Account === own);
}

/** @param {{ children?: Children }} props */
export const LockoutWarning = ({ children }) => html`
  <${Notice} tone="bad" title="You may lock yourself out">${children} Only another admin, or root on a manager, can give the access back.<//>`;

/**
 * Returns the outcome of an action: its message, or a warning that stays in the dialog if the manager cannot open its API port.
 * @param {RemoteApiPortStatus | null} response
 * @param {string} message
 */
export const outcomeOf = (response, message) =>
  (response?.PortError ? html`<${Notice} tone="warning" title=${message}><${Message} text=${response.PortError} /><//>` : message);
