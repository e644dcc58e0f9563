// Adding and removing identity providers, and the roles of their logins.

import { Field, valueOf } from "../../components/form.js";
import { Notice } from "../../components/layout.js";
import { apiPath, change } from "../../lib/api.js";
import { command, plural } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { grantArguments, GrantFields, grantOf, grantText, INITIAL_GRANT } from "./grants.js";
import { ApiAccessNotes, apiAddress } from "./key-actions.js";
import { LockoutWarning, outcomeOf } from "./warnings.js";

/** @import { Action } from "../../components/action.js" */
/** @import { GrantValues } from "./grants.js" */
/** @import { ClaimGrant, IdentityProviderResponse, RemoteApiPortStatus } from "../../api-types.js" */
/** @typedef {IdentityProviderResponse & { isOwn: boolean }} TargetProvider `isOwn` says whether the user may have logged in through the provider. */

/** @type {(name: string, changes: object) => Promise<RemoteApiPortStatus | null>} */
const updateProvider = (name, changes) => change("POST", apiPath`/x/v1/providers/${name}/update`, changes);

/** @param {TargetProvider} provider */
const warnIfOwn = ({ Name, isOwn }) => isOwn && html`<${LockoutWarning}>You are logged in through ${Name}.<//>`;

/** @param {ClaimGrant} grant */
export const claimsOf = ({ Claims }) => Object.entries(Claims).map(([name, value]) => `${name}=${value}`);

/** @param {ClaimGrant} grant */
export const claimGrantText = (grant) => `${grant.Role ? grantText(grant.Role) : `the roles of ${grant.Account}`} for ${claimsOf(grant).join(" and ")}`;

/** @param {string[]} claims */
const claimArguments = (claims) => claims.flatMap((claim) => ["--claim", claim]);

/** @param {string} text */
const linesOf = (text) => text.split("\n").map((line) => line.trim()).filter(Boolean);

/** @returns {Action<{ Name: string, Issuer: string, Audience: string, Client: string, Secret: string }>} */
export const addProvider = () => ({
  title: "Add an identity provider",
  confirmLabel: "Add",
  values: { Name: "", Issuer: "", Audience: "", Client: "", Secret: "" },
  form: (values, update) => {
    /** @type {(field: keyof typeof values, attributes?: object) => import("../../types.js").Children} */
    const input = (field, attributes) => html`
      <input autocomplete="off" spellcheck=${false} ...${attributes} value=${values[field]}
        onInput=${(/** @type {Event} */ event) => update({ [field]: valueOf(event).trim() })} />`;
    return html`
      <${Field} label="Name">${input("Name", { required: true })}<//>
      <${Field} label="Issuer" hint="The URL in the iss claim of its tokens. The manager must reach it.">${input("Issuer", { required: true })}<//>
      <${Field} label="Audience" hint="For CI pipelines: the aud claim that their tokens must have.">${input("Audience")}<//>
      <${Field} label="Client ID" hint="For single sign-on to this dashboard.">${input("Client")}<//>
      ${values.Client && html`<${Field} label="Client secret">${input("Secret", { type: "password", autocomplete: "new-password" })}<//>`}`;
  },
  command: ({ Name, Issuer, Audience, Client, Secret }) => command(
    "provider", "add", Name || "NAME", "--issuer", Issuer || "URL", ...(Audience ? ["--audience", Audience] : []),
    ...(Client ? ["--client-id", Client] : []), ...(Client && Secret ? ["--client-secret", "FILE"] : [])),
  run: async (values) => {
    const access = await change("POST", "/x/v1/providers", { ...values, Secret: values.Client && values.Secret });
    const origin = location.protocol === "https:" ? location.origin : `https://${apiAddress(access)}`;
    return html`
      <${Notice} tone="good" title="The provider ${values.Name} was added">Its logins have no permissions until you grant them a role.<//>
      ${values.Client && html`<p>Register this redirect URI at the provider: <code>${origin}/x/v1/login/${values.Name}/done</code></p>`}
      <${ApiAccessNotes} access=${access} />`;
  },
});

/**
 * @param {IdentityProviderResponse} provider
 * @returns {Action<GrantValues & { claims: string }>}
 */
export const grantToLogins = ({ Name }) => ({
  title: `Grant a role to logins of ${Name}`,
  confirmLabel: "Grant",
  values: { ...INITIAL_GRANT, claims: "" },
  form: (values, update) => html`
    <${Field} label="Claims" hint="One NAME=VALUE on each line. A login must have all of them.">
      <textarea required rows="2" placeholder="groups=developers" spellcheck=${false} value=${values.claims}
        onInput=${(/** @type {Event} */ event) => update({ claims: valueOf(event) })} />
    <//>
    <${GrantFields} values=${values} update=${update} />`,
  command: (values) => command("grant", Name, ...grantArguments(grantOf(values)), ...claimArguments(linesOf(values.claims || "NAME=VALUE"))),
  run: async (values) => {
    const pairs = linesOf(values.claims).map((line) => line.split("=")).map(([name, ...value]) => [name, value.join("=")]);
    const grant = { Claims: Object.fromEntries(pairs), Role: grantOf(values) };
    if (Object.keys(grant.Claims).length < pairs.length) throw new Error("Claims: a name appears twice. Make one grant for each of its values.");
    return outcomeOf(await updateProvider(Name, { Grant: grant }), `${Name} now grants ${claimGrantText(grant)}.`);
  },
});

/**
 * @param {TargetProvider} provider
 * @param {ClaimGrant} grant
 * @returns {Action<{}>}
 */
export const revokeFromLogins = (provider, grant) => ({
  title: `Revoke a role from logins of ${provider.Name}`,
  confirmLabel: "Revoke",
  isDestructive: true,
  command: () => command(
    ...(grant.Role ? ["revoke", provider.Name, ...grantArguments(grant.Role)] : ["provider", "unlink", provider.Name, grant.Account]),
    ...claimArguments(claimsOf(grant))),
  plan: async () => html`
    <p>${provider.Name} no longer grants ${claimGrantText(grant)}. This also applies to those who are logged in.</p>
    ${(!grant.Role || grant.Role.Role === "admin") && warnIfOwn(provider)}`,
  run: async () => outcomeOf(await updateProvider(provider.Name, { Revoke: grant }), `${provider.Name} no longer grants ${claimGrantText(grant)}.`),
});

/**
 * @param {IdentityProviderResponse} provider
 * @returns {Action<{}>}
 */
export const enableProvider = ({ Name, Grants }) => ({
  title: `Enable ${Name}`,
  confirmLabel: "Enable",
  command: () => command("provider", "enable", Name),
  plan: async () => html`<p>Logins through ${Name} work again, with ${plural(Grants.length, "grant")}.</p>`,
  run: async () => outcomeOf(await updateProvider(Name, { Enable: true }), `The provider ${Name} is enabled.`),
});

/**
 * @param {TargetProvider} provider
 * @returns {Action<{}>}
 */
export const removeProvider = (provider) => ({
  title: `Remove the provider ${provider.Name}`,
  confirmLabel: "Remove",
  isDestructive: true,
  command: () => command("provider", "rm", provider.Name),
  plan: async () => html`
    <p>The provider is deleted, with ${plural(provider.Grants.length, "grant")}. Its logins end, and its CI pipelines are refused.</p>
    ${warnIfOwn(provider)}`,
  run: async () => {
    await change("DELETE", apiPath`/x/v1/providers/${provider.Name}`);
    return `The provider ${provider.Name} was removed.`;
  },
});
