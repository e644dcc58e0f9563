// The dialogs that change a stack's stored variables, and deploy the stack with them.

import { Checkbox, Field, TextInput } from "../../components/form.js";
import { Notice } from "../../components/layout.js";
import { apiPath, get } from "../../lib/api.js";
import { command } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { ContentFields, ValueArea, contentInBase64 } from "../secrets-and-configs/content.js";
import { apply, requestPlan } from "./actions.js";
import { Cautions, PlanView, StoredVariableChanges } from "./plan.js";

/** @import { Action } from "../../components/action.js" */
/** @import { Children } from "../../types.js" */
/** @import { ApiGitSource, StackChange, StackPlanResponse, StoredVariablesEdit, VariablesDeployment } from "../../api-types.js" */

/**
 * @typedef {object} VariableOptions
 * @property {boolean} [deploys] With `false`, the dialog only stores.
 * @property {() => void} [onDone]
 */

const GIT_POLL_INTERVAL_MS = 1000;
/** @type {Partial<Record<VariablesDeployment, string>>} */
const REASONS_FOR_NO_DEPLOY = {
  later: "Nothing restarts now. The stack's next deploy applies the change.",
  "git-paused": "Nothing restarts now. The change takes effect when the stack follows its repository again.",
  "no-files": "Nothing restarts now, because the cluster does not have the stack's file. Paste it under File to apply the change.",
};

/** @type {(edit?: Partial<StoredVariablesEdit>) => StackChange} */
export const variablesChange = (edit) =>
  ({ Kind: "variables", Edit: { Set: {}, Remove: [], EnvFile: null, StoreOnly: false, KeepImageTags: false, ...edit } });

/** @param {StackPlanResponse} plan */
const deploymentOf = (plan) => plan.StoredVariables?.Deployment ?? "later";

/** @param {{ plan: StackPlanResponse }} props */
function VariablesPlanView({ plan }) {
  const deployment = deploymentOf(plan), reason = REASONS_FOR_NO_DEPLOY[deployment];
  if (reason) return html`<${Cautions} texts=${plan.Cautions} /><${StoredVariableChanges} plan=${plan} /><p>${reason}</p>`;
  return html`
    ${deployment === "git" && html`<p>The branch is deployed again. A newer commit or a new build may restart further services.</p>`}
    <${PlanView} plan=${plan} />`;
}

/**
 * Waits for the requested deploy of a followed stack, and throws unless it succeeds.
 * @param {string} stack
 * @param {(progress: Children) => void} showProgress
 */
async function waitForGitDeploy(stack, showProgress) {
  showProgress(html`<p class="muted">The branch is being deployed. That goes on if you close this dialog or the page.</p>`);
  let check;
  for (;;) {
    /** @type {ApiGitSource} */
    const { Status: status, Denial: denial } = await get(apiPath`/x/v1/git-sources/${stack}`);
    check ??= status.RequestedCheck;
    const isCompleted = status.CompletedCheck >= check;
    const error = isCompleted ? status.FetchError ?? status.Finished?.Error : denial ?? (status.Paused && "the repository was paused");
    if (error) {
      showProgress(null);
      throw new Error(`The variables are stored, but not deployed: ${error}`);
    }
    if (isCompleted) return;
    await new Promise((resolve) => { setTimeout(resolve, GIT_POLL_INTERVAL_MS); });
  }
}

/**
 * Completes a dialog whose form describes an edit of the stored variables.
 * @template {object} Values
 * @param {string} stack
 * @param {VariableOptions} options
 * @param {Omit<Action<Values>, "plan" | "run">} dialog
 * @param {(values: Values) => Promise<Partial<StoredVariablesEdit> | null>} editOf Returns `null` while the form is incomplete.
 * @returns {Action<Values & { storesOnly?: boolean }>}
 */
function variableAction(stack, { deploys = true, onDone }, dialog, editOf) {
  /** @type {WeakMap<Values, { change: StackChange, plan: StackPlanResponse }>} */
  const plans = new WeakMap();
  return {
    ...dialog,
    isWide: true,
    form: (values, /** @type {(changes: object) => void} */ update) => html`
      ${dialog.form?.(values, update)}
      ${deploys && html`<${Checkbox} checked=${!values.storesOnly} onValue=${() => update({ storesOnly: !values.storesOnly })}>Deploy now<//>`}`,
    command(values) {
      const planned = plans.get(values);
      /** @type {Partial<Record<VariablesDeployment, string>>} */
      const deploy = { files: command("stack", "deploy", stack), git: command("stack", "git", "check", "--force", stack) };
      return [dialog.command(values), planned && deploy[deploymentOf(planned.plan)]].filter(Boolean).join(" && ");
    },
    async plan(values) {
      const edit = await editOf(values);
      if (!edit) return html`<p class="muted">Nothing is changed yet.</p>`;
      const change = variablesChange({ ...edit, StoreOnly: !deploys || Boolean(values.storesOnly) }), plan = await requestPlan(stack, change);
      if (plan.Errors.length > 0) {
        const errors = plan.Errors.map(({ Text: text, File: file, Line: line }) => (line ? `${file}:${line}: ${text}` : text));
        throw new Error([...errors, ...(plan.StoredVariables ? ["To store the change all the same, turn off “Deploy now”."] : [])].join("\n"));
      }
      plans.set(values, { change, plan });
      return html`<${VariablesPlanView} plan=${plan} />`;
    },
    async run(values, showProgress) {
      const planned = plans.get(values);
      if (!planned) return "Nothing was changed.";
      const deployment = deploymentOf(planned.plan);
      const output = await apply(stack, { Change: planned.change, Fingerprint: planned.plan.Fingerprint }, showProgress);
      if (deployment === "git") await waitForGitDeploy(stack, showProgress);
      onDone?.();
      return REASONS_FOR_NO_DEPLOY[deployment] ? `The variables of ${stack} are stored.`
        : html`${output}<${Notice} tone="good" title=${`The stack ${stack} is deployed with its variables.`} />`;
    },
  };
}

/** Returns 64 random hexadecimal digits, like a generated secret. */
const randomValue = () => Array.from(crypto.getRandomValues(new Uint8Array(32)), (byte) => byte.toString(16).padStart(2, "0")).join("");

/**
 * @param {string} stack
 * @param {VariableOptions & { name?: string, value?: string }} [options]
 */
export const setVariableAction = (stack, options = {}) => variableAction(stack, options, {
  title: options.name ? `Set ${options.name} in ${stack}` : `Add a variable to ${stack}`,
  confirmLabel: "Save",
  values: { name: options.name ?? "", value: options.value ?? "" },
  form: ({ name, value }, update) => html`
    ${!options.name && html`
      <${Field} label="Name"><${TextInput} class="mono" required value=${name} onValue=${(/** @type {string} */ text) => update({ name: text.trim() })} /><//>`}
    <${Field} label="Value"><${ValueArea} rows="2" value=${value} onValue=${(/** @type {string} */ text) => update({ value: text })} /><//>
    <div><button type="button" onClick=${() => update({ value: randomValue() })}>Generate</button></div>`,
  command: ({ name, value }) => command("stack", "env", "set", stack, `${name || "NAME"}=${value}`),
}, async ({ name, value }) => (name ? { Set: { [name]: value } } : null));

/**
 * @param {string} stack
 * @param {VariableOptions} [options]
 */
export const pasteEnvAction = (stack, options = {}) => variableAction(stack, options, {
  title: `Paste a .env for ${stack}`,
  confirmLabel: "Save",
  values: { text: "", file: /** @type {File | null} */ (null) },
  form: (content, update) => html`
    <${ContentFields} label="Content of .env" hint="One NAME=value per line. Other stored variables stay." rows=${8} content=${content} update=${update} />`,
  command: ({ file }) => command("stack", "env", "set", stack, "--env-file", file?.name ?? ".env"),
}, async (content) => (content.file || content.text ? { EnvFile: await contentInBase64(content) } : null));

/**
 * @param {string} stack
 * @param {string} name
 */
export const removeVariableAction = (stack, name) => variableAction(stack, {}, {
  title: `Remove ${name} from ${stack}`,
  confirmLabel: "Remove",
  isDestructive: true,
  confirmName: name,
  command: () => command("stack", "env", "rm", stack, name),
}, async () => ({ Remove: [name] }));

/** @param {string} stack */
export const deployVariablesAction = (stack) => ({
  ...variableAction(stack, {}, { title: `Deploy the variables of ${stack}`, confirmLabel: "Deploy", command: () => "" }, async () => ({})),
  form: undefined,
});
