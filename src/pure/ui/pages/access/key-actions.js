// Creating tokens, and revoking tokens and client certificates. A new token exists only in the open dialog.

import { Field, valueOf } from "../../components/form.js";
import { Notice } from "../../components/layout.js";
import { CommandLine, CopyButton, Message } from "../../components/text.js";
import { apiPath, change } from "../../lib/api.js";
import { command, formatTime, plural } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { LockoutWarning } from "./warnings.js";

/** @import { Action } from "../../components/action.js" */
/** @import { AccountKeyResponse, AccountResponse, IssuedCredential, RemoteApiAccessDetails } from "../../api-types.js" */

const LIFETIMES_IN_DAYS = [1, 7, 30, 90, 365];

/**
 * Returns the address of a manager's API, as `HOST:PORT`.
 * @param {RemoteApiAccessDetails} access
 */
export function apiAddress({ Managers: [host = "MANAGER"], Port }) {
  return `${host.includes(":") ? `[${host}]` : host}:${Port}`;
}

/**
 * Says that clients cannot connect, if they cannot, and offers the CA certificate that they must trust.
 * @param {{ access: RemoteApiAccessDetails }} props
 */
export function ApiAccessNotes({ access: { Root, Port, PortError } }) {
  const problem = Port === 0 ? "The remote API is disabled on this manager, because its `api-port` is 0." : PortError;
  return html`
    ${problem && html`<${Notice} tone="warning" title="Clients cannot connect"><${Message} text=${problem} /><//>`}
    <p>Clients must trust the cluster's CA: <a download="ca.pem" href="data:application/x-pem-file,${encodeURIComponent(Root)}">download ca.pem</a>.</p>`;
}

/** @param {{ account: AccountResponse, issued: IssuedCredential }} props */
const NewToken = ({ account, issued }) => html`
  <${Notice} tone="good" title="Copy the token now: it is shown only once">It is valid until ${formatTime(issued.Until)}.<//>
  <div class="command-line"><code class="new-token">${issued.Token}</code><${CopyButton} text=${issued.Token} label="Copy the token" /></div>
  ${account.Grants.length === 0 && html`<p>${account.Name} has no role yet, so the token allows nothing.</p>`}
  <${ApiAccessNotes} access=${issued} />
  <p>Log in with the token at <code>https://${apiAddress(issued)}/</code>, or put it into <code>SWARM_TOKEN</code> and run, beside ca.pem:</p>
  <${CommandLine} command="DOCKER_CERT_PATH=. SWARM_HOST=tcp://${apiAddress(issued)} swarm status" />`;

/**
 * @param {AccountResponse} account
 * @returns {Action<{ days: number }>}
 */
export const createToken = (account) => ({
  title: `Create a token for ${account.Name}`,
  confirmLabel: "Create",
  values: { days: 90 },
  form: ({ days }, update) => html`
    <${Field} label="Valid for" hint="The token has all roles of the account.">
      <select value=${days} onChange=${(/** @type {Event} */ event) => update({ days: Number(valueOf(event)) })}>
        ${LIFETIMES_IN_DAYS.map((each) => html`<option value=${each}>${plural(each, "day")}</option>`)}
      </select>
    <//>`,
  command: ({ days }) => command("token", "create", account.Name, "--expires", `${days}d`),
  run: async ({ days }) => {
    const issued = await change("POST", apiPath`/x/v1/users/${account.Name}/keys`, { Kind: "token", Seconds: days * 86400 });
    return html`<${NewToken} account=${account} issued=${issued} />`;
  },
});

/**
 * @param {AccountResponse} account
 * @param {AccountKeyResponse} key
 * @returns {Action<{}>}
 */
export const removeKey = ({ Name, Keys }, key) => ({
  title: `Remove the ${key.Kind} ${key.ID} of ${Name}`,
  confirmLabel: "Remove",
  isDestructive: true,
  command: () => command("token", "rm", Name, key.ID),
  plan: async () => html`
    <p>${key.Ended ? `The ${key.Kind} has expired, so no client is affected.` : `Clients with this ${key.Kind} are refused, and their open connections close.`}</p>
    <p>${Name} has ${Keys.some((other) => other !== key && !other.Ended) ? "another" : "no other"} valid key.</p>
    ${key.Current && html`<${LockoutWarning}>You are logged in with this ${key.Kind}.<//>`}`,
  run: async () => {
    await change("DELETE", apiPath`/x/v1/users/${Name}/keys/${key.ID}`);
    return `The ${key.Kind} ${key.ID} was removed.`;
  },
});
