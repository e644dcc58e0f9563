// Adding, changing and removing accounts and their roles.

import { Field, valueOf } from "../../components/form.js";
import { apiPath, change } from "../../lib/api.js";
import { command, plural } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { href, navigate } from "../../lib/router.js";
import { grantArguments, GrantFields, grantOf, grantText, INITIAL_GRANT } from "./grants.js";
import { isOwnAccount, LockoutWarning, outcomeOf } from "./warnings.js";

/** @import { Action } from "../../components/action.js" */
/** @import { GrantValues } from "./grants.js" */
/** @import { AccountResponse, RemoteApiPortStatus, RoleGrant } from "../../api-types.js" */

/** @type {(name: string, changes: object) => Promise<RemoteApiPortStatus | null>} */
const updateAccount = (name, changes) => change("POST", apiPath`/x/v1/users/${name}/update`, changes);

/** @param {AccountResponse} account */
const warnIfOwn = (account) => isOwnAccount(account) && html`<${LockoutWarning}>You are logged in as ${account.Name}.<//>`;

/** @returns {Action<{ name: string, isProgram: boolean }>} */
export const addAccount = () => ({
  title: "Add an account",
  confirmLabel: "Add",
  values: { name: "", isProgram: false },
  form: ({ name, isProgram }, update) => html`
    <${Field} label="Name" hint="A new account has no permissions. Next, grant it a role and create a token.">
      <input required autocomplete="off" spellcheck=${false} value=${name} onInput=${(/** @type {Event} */ event) => update({ name: valueOf(event).trim() })} />
    <//>
    <label class="checkbox">
      <input type="checkbox" checked=${isProgram} onChange=${() => update({ isProgram: !isProgram })} />For a program, such as a CI pipeline
    </label>
    ${!isProgram && html`<small class="muted">In a terminal, the command also writes a Docker context with a client certificate.</small>`}`,
  command: ({ name, isProgram }) => command("user", "add", name || "NAME", isProgram && "--program"),
  run: async ({ name, isProgram }) => {
    await change("POST", "/x/v1/users", { Name: name, Program: isProgram });
    navigate(href(["access", "accounts", name]));
    return `The account ${name} was added.`;
  },
});

/**
 * @param {AccountResponse} account
 * @returns {Action<GrantValues>}
 */
export const grantRole = ({ Name }) => ({
  title: `Grant a role to ${Name}`,
  confirmLabel: "Grant",
  values: INITIAL_GRANT,
  form: (values, update) => html`<${GrantFields} values=${values} update=${update} />`,
  command: (values) => command("grant", Name, ...grantArguments(grantOf(values))),
  run: async (values) => outcomeOf(await updateAccount(Name, { Grant: grantOf(values) }), `${Name} is now ${grantText(grantOf(values))}.`),
});

/**
 * @param {AccountResponse} account
 * @param {RoleGrant} grant
 * @returns {Action<{}>}
 */
export function revokeRole(account, grant) {
  const { Name } = account, others = account.Grants.filter((other) => other !== grant).map(grantText);
  return {
    title: `Revoke a role of ${Name}`,
    confirmLabel: "Revoke",
    isDestructive: true,
    command: () => command("revoke", Name, ...grantArguments(grant)),
    plan: async () => html`
      <p>${Name} is no longer ${grantText(grant)}, and ${others.length > 0 ? `remains ${others.join("; ")}` : "has no permissions left"}.</p>
      ${grant.Role === "admin" && warnIfOwn(account)}`,
    run: async () => outcomeOf(await updateAccount(Name, { Revoke: grant }), `${Name} is no longer ${grantText(grant)}.`),
  };
}

/**
 * @param {AccountResponse} account
 * @returns {Action<{}>}
 */
export const disableAccount = (account) => ({
  title: `Disable ${account.Name}`,
  confirmLabel: "Disable",
  isDestructive: true,
  command: () => command("user", "disable", account.Name),
  plan: async () => html`
    <p>Its requests are refused, and its open logs, terminals and dashboards close. It keeps its roles and keys, and can be enabled again.</p>
    ${warnIfOwn(account)}`,
  run: async () => outcomeOf(await updateAccount(account.Name, { Disabled: true }), `The account ${account.Name} is disabled.`),
});

/**
 * @param {AccountResponse} account
 * @returns {Action<{}>}
 */
export const enableAccount = ({ Name, Grants, Keys }) => ({
  title: `Enable ${Name}`,
  confirmLabel: "Enable",
  command: () => command("user", "enable", Name),
  plan: async () => html`
    <p>The account works again, with ${plural(Keys.filter((key) => !key.Ended).length, "valid key")} and
      ${Grants.length > 0 ? ` as ${Grants.map(grantText).join("; ")}` : " no role"}.</p>`,
  run: async () => outcomeOf(await updateAccount(Name, { Disabled: false }), `The account ${Name} is enabled.`),
});

/**
 * @param {AccountResponse} account
 * @returns {Action<{}>}
 */
export const removeAccount = (account) => ({
  title: `Remove the account ${account.Name}`,
  confirmLabel: "Remove",
  isDestructive: true,
  command: () => command("user", "rm", account.Name),
  plan: async () => html`
    <p>The account is deleted for good, with ${plural(account.Grants.length, "role")} and ${plural(account.Keys.length, "key")}.</p>
    <p>What it has deployed keeps running. A stack that it has set to follow a git repository is no longer updated.</p>
    ${warnIfOwn(account)}`,
  run: async () => {
    await change("DELETE", apiPath`/x/v1/users/${account.Name}`);
    navigate(href(["access"]));
    return `The account ${account.Name} was removed.`;
  },
});
