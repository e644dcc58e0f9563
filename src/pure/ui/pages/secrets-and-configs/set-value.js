// The dialog that sets, generates or replaces the value of a secret or config.

import { ActionButton } from "../../components/action.js";
import { Checkbox, Field, TextInput } from "../../components/form.js";
import { Facts, Notice } from "../../components/layout.js";
import { Badge } from "../../components/status.js";
import { apiPath, change } from "../../lib/api.js";
import { findByName, useCluster } from "../../lib/cluster.js";
import { command } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { serviceHealth } from "../../lib/health.js";
import { Cautions } from "../stack/plan.js";
import { CONTENT_FIELDS, ContentFields, contentInBase64 } from "./content.js";

/** @import { Action } from "../../components/action.js" */
/** @import { SetValueResponse, StackPlanResponse } from "../../api-types.js" */
/** @import { Content } from "./content.js" */
/** @import { SecretOrConfigKind } from "./types.js" */
/** @typedef {Content & { name: string, generates: boolean }} ValueForm */

/** @param {{ kind: SecretOrConfigKind, plan: SetValueResponse }} props */
const ValuePlan = ({ kind, plan }) => html`
  <${Cautions} texts=${plan.Warnings} />
  <p>
    ${plan.Created ? `The ${kind} ${plan.Name} is created.`
      : `The old value of ${plan.Name} is gone for good. Deploys keep the new one, unless a stack's file gets new content for it.`}
  </p>
  <${Facts} items=${[["Restarts", plan.Services.join(", ") || "nothing"], ["At their next run", plan.Jobs.join(", ")]]} />`;

/**
 * The live state of the services that restart with a new value.
 * @param {{ names: string[] }} props
 */
function Restarts({ names }) {
  const { services } = useCluster();
  return names.flatMap((name) => findByName(services, name) ?? []).map((service) => {
    const { Tone: tone, Label: label } = serviceHealth(service);
    return html`<div class="row long-name" key=${service.ID}><${Badge} tone=${tone}>${label}<//><strong>${service.Name}</strong></div>`;
  });
}

/**
 * @param {SecretOrConfigKind} kind
 * @param {object} options
 * @param {string} [options.stack] The stack that owns the value, which need not be deployed.
 * @param {string} [options.name] Without a name, the dialog asks for a new one.
 * @param {boolean} [options.replaces] Whether the object exists, so that its value is lost.
 * @param {string} [options.text] The content to start from.
 * @param {() => void} [options.onDone]
 * @returns {Action<ValueForm>}
 */
export function setValueAction(kind, { stack, name: preset, replaces, text = "", onDone }) {
  /** @type {(step: "plan" | "value", form: ValueForm) => Promise<SetValueResponse>} */
  const send = async (step, form) => change("POST", apiPath`/x/v1/${kind}s/${form.name}/${step}`,
    { Stack: stack, ...(form.generates ? { Generate: true } : { Data: await contentInBase64(form) }) });
  return {
    title: preset ? `${replaces ? "Replace" : "Set"} the ${kind} ${preset}` : `Add a ${kind} to ${stack}`,
    confirmLabel: replaces ? "Replace" : "Save",
    confirmName: replaces ? preset : undefined,
    isWide: kind === "config",
    values: { name: preset ?? "", text, file: null, generates: false },
    form: (form, update) => html`
      ${!preset && html`
        <${Field} label="Name" hint=${html`A service gets it if the stack's file lists it with <code>external: true</code>.`}>
          <${TextInput} required value=${form.name} onValue=${(/** @type {string} */ name) => update({ name: name.trim() })} />
        <//>`}
      ${kind === "secret" && html`
        <${Checkbox} checked=${form.generates} onValue=${() => update({ generates: !form.generates, file: null })}>Generate a random value<//>`}
      ${!form.generates && html`<${ContentFields} ...${CONTENT_FIELDS[kind]} content=${form} update=${update} />`}`,
    command: ({ name, file, generates }) =>
      command(kind, "set", ...(stack ? ["--stack", stack] : []), name || "NAME", generates ? "--generate" : file?.name ?? "FILE"),
    async plan(form) {
      if (!form.name) return html`<p class="muted">Nothing is changed yet.</p>`;
      // Any value restarts the same services, so they are shown before one is entered.
      const isEmpty = !form.generates && !form.file && !form.text;
      const plan = await (isEmpty ? send("plan", { ...form, generates: true }).catch(() => null) : send("plan", form));
      if (!plan) return html`<p class="muted">Nothing is changed yet.</p>`;
      if (!plan.Created && !replaces) throw new Error(`The ${kind} ${plan.Name} exists. Choose another name, or replace its value on its page.`);
      return html`<${ValuePlan} kind=${kind} plan=${plan} />`;
    },
    async run(form) {
      const { Name: name, Services: services } = await send("value", form), done = `The ${kind} ${name} is stored.`;
      onDone?.();
      return services.length === 0 ? done : html`<${Notice} tone="good" title=${done}>These services restart with it:<//><${Restarts} names=${services} />`;
    },
  };
}

/**
 * A button for each external secret and config that a plan lacks.
 * @param {{ stack: string, plan: StackPlanResponse, onDone?: () => void }} props
 */
export function MissingValueButtons({ stack, plan, onDone }) {
  /** @type {(kind: SecretOrConfigKind, names: string[]) => unknown} */
  const buttons = (kind, names) => names.map((name) => html`
    <${ActionButton} key=${name} action=${() => setValueAction(kind, { stack, name, onDone })}>Set the ${kind} ${name}<//>`);
  return html`${buttons("secret", plan.MissingSecrets)}${buttons("config", plan.MissingConfigs)}`;
}
