// Creating and removing secrets and configs.

import { Field, valueOf } from "../../components/form.js";
import { apiPath, change, get, withQuery } from "../../lib/api.js";
import { cluster } from "../../lib/cluster.js";
import { command, compareNames } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { href, navigate } from "../../lib/router.js";
import { account, may } from "../../lib/session.js";
import { CONSUMER_KINDS, ConsumerName } from "./consumers.js";
import { CONTENT_FIELDS, ContentFields, contentInBase64 } from "./content.js";

/** @import { Action } from "../../components/action.js" */
/** @import { SecretOrConfigDetails } from "../../api-types.js" */
/** @import { SecretOrConfigKind } from "./types.js" */

export const STACK_LABEL = "com.docker.stack.namespace";

/**
 * Returns the labels, as `KEY=VALUE`, with which the account may create a secret or config, each with its description.
 * @returns {[label: string, description: string][]}
 */
export function ownerChoices() {
  const { DeployableStacks: granted = [], Grants: grants = [] } = account.value ?? {};
  const deployed = may("deploy-all") ? [...cluster.value.services.values()].flatMap(({ Stack }) => Stack ?? []) : [];
  /** @type {[string, string][]} */
  const choices = may("deploy-all") ? [["", "No stack"]] : [];
  for (const stack of [...new Set([...granted, ...deployed])].sort(compareNames)) choices.push([`${STACK_LABEL}=${stack}`, `Stack ${stack}`]);
  for (const { Role, Label } of grants) if (Role === "deployer" && Label) choices.push([Label, `Label ${Label}`]);
  return choices;
}

/** @param {string} owner A label from `ownerChoices`. */
const stackOf = (owner) => (owner.startsWith(`${STACK_LABEL}=`) ? owner.slice(STACK_LABEL.length + 1) : "");

/**
 * @param {SecretOrConfigKind} kind
 * @returns {Action<{ name: string, owner: string, text: string, file: File | null }>}
 */
export function createSecretOrConfig(kind) {
  const choices = ownerChoices();
  return {
    title: `Create a ${kind}`,
    confirmLabel: "Create",
    values: { name: "", owner: choices[0]?.[0] ?? "", text: "", file: null },
    form: ({ name, owner, text, file }, update) => html`
      <${Field} label="Name" hint=${stackOf(owner) && html`The names in this stack begin with <code>${stackOf(owner)}_</code>.`}>
        <input required autocomplete="off" spellcheck=${false} value=${name} onInput=${(/** @type {Event} */ event) => update({ name: valueOf(event).trim() })} />
      <//>
      <${Field} label="Belongs to" hint=${stackOf(owner) && `Removing the stack removes the ${kind} too.`}>
        <select value=${owner} onChange=${(/** @type {Event} */ event) => update({ owner: valueOf(event) })}>
          ${choices.map(([label, description]) => html`<option value=${label}>${description}</option>`)}
        </select>
      <//>
      <${ContentFields} ...${CONTENT_FIELDS[kind]} content=${{ text, file }} update=${update} />`,
    command: ({ name, owner, file }) => command(kind, "create", ...(owner ? ["--label", owner] : []), name || "NAME", file?.name ?? "FILE"),
    run: async ({ name, owner, text, file }) => {
      const [key, ...value] = owner.split("=");
      const body = { Name: name, Labels: key ? { [key]: value.join("=") } : {}, Data: await contentInBase64({ text, file }) };
      await change("POST", `/x/v1/${kind}s`, body);
      navigate(href([`${kind}s`, name]));
      return `The ${kind} ${name} was created.`;
    },
  };
}

/**
 * @param {SecretOrConfigKind} kind
 * @param {SecretOrConfigDetails} object
 * @returns {Action<{}>}
 */
export function removeSecretOrConfig(kind, { ID, Name, Removal, Stack }) {
  const path = apiPath`/x/v1/${kind}s/${ID}`, force = Removal === "needs-force";
  return {
    title: `Remove the ${kind} ${Name}`,
    confirmLabel: force ? "Remove anyway" : "Remove",
    isDestructive: true,
    confirmName: Name,
    command: () => command(kind, "rm", force && "--force", Name),
    plan: async () => {
      /** @type {SecretOrConfigDetails} */
      const current = await get(path);
      if (current.Removal !== Removal) throw new Error(`The use of the ${kind} ${Name} has changed. Close this dialog and look at its consumers again.`);
      return html`
        <p>The ${kind} is deleted for good. No task restarts.</p>
        ${Stack && html`<p>If the file of the stack ${Stack} still lists it, the next deploy creates it again or asks for it.</p>`}
        ${current.Consumers.length > 0 && html`
          <ul>${current.Consumers.map((consumer) => html`<li><${ConsumerName} consumer=${consumer} />: ${CONSUMER_KINDS[consumer.Kind]?.loss}.</li>`)}</ul>`}
        ${current.ConsumersHidden && html`<p>Something that your account may not see refers to it.</p>`}`;
    },
    run: async () => {
      await change("DELETE", withQuery(path, { force }));
      navigate(href([`${kind}s`]));
      return `The ${kind} ${Name} was removed.`;
    },
  };
}
