// The actions on a stack: deploy, roll back and remove. The manager plans each one, and applies it only if that plan still holds.

import { Notice } from "../../components/layout.js";
import { CodeBlock, Message } from "../../components/text.js";
import { ApiError, apiPath, change, postWithProgress } from "../../lib/api.js";
import { replaceFlagAdvice } from "../../lib/flag-advice.js";
import { command } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { navigate } from "../../lib/router.js";
import { PlanView } from "./plan.js";

/** @import { Action } from "../../components/action.js" */
/** @import { Children } from "../../types.js" */
/** @import { DeploySummary, StackChange, StackJobEvent, StackPlanResponse } from "../../api-types.js" */
/** @import { FileChange } from "./types.js" */

/**
 * @param {string} stack
 * @param {StackChange} stackChange
 * @returns {Promise<StackPlanResponse>}
 */
export const requestPlan = (stack, stackChange) => change("POST", apiPath`/x/v1/stacks/${stack}/plan`, stackChange);

/**
 * Applies a change, and shows its progress. Returns the output, and throws unless the change has succeeded.
 * @param {string} stack
 * @param {{ Change: StackChange, Fingerprint: string | null | undefined, Atomic?: boolean }} request
 * @param {(progress: Children) => void} showProgress
 */
export async function apply(stack, request, showProgress) {
  /** @type {{ lines: string[], services: [string, string][], last?: StackJobEvent }} */
  const job = { lines: [], services: [] };
  const output = () => job.lines.length > 0 && html`<${CodeBlock} label="Output">${job.lines.join("\n")}<//>`;
  const show = () => showProgress(html`
    ${output()}
    ${job.services.map(([name, status]) => html`<p key=${name}><${Message} text=${status} /></p>`)}
    <p class="muted">The manager goes on if you close this dialog or the page.</p>`);
  show();
  await postWithProgress(apiPath`/x/v1/stacks/${stack}/apply`, request, (/** @type {StackJobEvent} */ event) => {
    if (event.Event === "output" || event.Event === "note") job.lines.push(replaceFlagAdvice(event.Text));
    if (event.Event === "progress") job.services = event.Services;
    job.last = event;
    show();
  }).catch((error) => {
    // A lost connection is reported below, because the change goes on.
    if (!(error instanceof ApiError)) return;
    showProgress(null);
    throw error;
  });
  showProgress(output());
  if (job.last?.Event === "succeeded") return output();
  if (job.last?.Event === "failed") throw new Error(job.last.Error);
  throw new Error(job.last?.Event === "outdated"
    ? `The stack ${stack} has changed since the plan was made, so nothing was changed. Check the new plan, and confirm again.`
    : `The connection to the manager was lost. The history of ${stack} shows how the change ends.`);
}

/**
 * Returns the `plan` and `run` of an action. `run` applies exactly the plan that the dialog shows for its values.
 * @template {{ isAtomic?: boolean }} Values
 * @param {string} stack
 * @param {(values: Values) => StackChange} changeOf
 * @param {(output: Children, plan?: StackPlanResponse) => Children} finish Returns the result of the action.
 * @param {StackPlanResponse} [firstPlan] The plan for the initial values, if it has just been made.
 * @returns {Pick<Action<Values>, "plan" | "run">}
 */
export function plannedChange(stack, changeOf, finish, firstPlan) {
  /** @type {WeakMap<Values, StackPlanResponse>} */
  const plans = new WeakMap();
  const unused = firstPlan ? [firstPlan] : [];
  return {
    plan: async (values) => {
      const plan = unused.pop() ?? await requestPlan(stack, changeOf(values));
      if (plan.Errors.length > 0) throw new Error(plan.Errors.map((error) => error.Text).join("\n"));
      plans.set(values, plan);
      return html`<${PlanView} plan=${plan} />`;
    },
    run: async (values, showProgress) =>
      finish(await apply(stack, { Change: changeOf(values), Fingerprint: plans.get(values)?.Fingerprint, Atomic: values.isAtomic }, showProgress), plans.get(values)),
  };
}

/**
 * Returns the commands that store the variables which were entered for a deploy, each followed by `&&`.
 * @param {string} stack
 * @param {FileChange} edit
 * @param {StackPlanResponse} plan
 */
function storeCommands(stack, edit, { StoredVariables: stored }) {
  const set = [...stored?.Added ?? [], ...stored?.Replaced ?? []].map((name) => `${name}=${edit.Variables[name]}`);
  return Object.entries({ set, rm: stored?.Removed ?? [] }).filter(([, words]) => words.length > 0)
    .map(([verb, words]) => `${command("stack", "env", verb, stack, ...words)} && `).join("");
}

/** @type {(title: string, output: Children) => Children} */
export const success = (title, output) => html`${output}<${Notice} tone="good" title=${title} />`;

/**
 * @param {string} stack
 * @param {FileChange} edit
 * @param {StackPlanResponse} plan The plan of the edit.
 * @param {() => void} onDeployed
 * @returns {Action<{ prunes: boolean, isAtomic: boolean }>}
 */
export const deployAction = (stack, edit, plan, onDeployed) => ({
  title: `Deploy ${stack}`,
  confirmLabel: "Deploy",
  isWide: true,
  values: { prunes: Boolean(edit.Prune), isAtomic: false },
  form: ({ prunes, isAtomic }, update) => html`
    <label class="checkbox">
      <input type="checkbox" checked=${isAtomic} onChange=${() => update({ isAtomic: !isAtomic })} />Roll everything back if a service fails
    </label>
    ${plan.Orphans.length > 0 && html`
      <label class="checkbox">
        <input type="checkbox" checked=${prunes} onChange=${() => update({ prunes: !prunes })} />
        Remove the services that are not in the file: ${plan.Orphans.join(", ")}
      </label>`}`,
  command: ({ prunes, isAtomic }) => storeCommands(stack, edit, plan) + command(
    "stack", "deploy", ...edit.Files.flatMap(({ Name: name }) => ["-c", name === "standard input" ? "-" : name]),
    "--resolve-image", edit.KeepImageTags ? "never" : "changed",
    plan.Kept.some((kept) => kept.Kind === "build") && "--no-build", prunes && "--prune", isAtomic && "--atomic", stack),
  ...plannedChange(stack, (/** @type {{ prunes: boolean, isAtomic: boolean }} */ { prunes }) => ({ ...edit, Prune: prunes }), (output) => {
    onDeployed();
    return success(`The stack ${stack} is deployed.`, output);
  }, plan),
});

/**
 * @param {string} stack
 * @param {DeploySummary} deploy
 * @returns {Action<{}>}
 */
export const rollbackAction = (stack, { Number: number, Outcome: outcome }) => ({
  title: `Roll ${stack} back to deploy #${number}`,
  confirmLabel: "Roll back",
  isDestructive: true,
  isWide: true,
  form: () => html`
    <p>The services become as they were then. Jobs do not run again, and the data in volumes stays as it is.</p>
    ${!["succeeded", "unknown"].includes(outcome) && html`<${Notice} tone="warning" title=${`Deploy #${number} did not succeed.`} />`}`,
  command: () => command("stack", "rollback", "--to", number, stack),
  ...plannedChange(stack, () => ({ Kind: "rollback", To: number }), (output) => success(`The stack ${stack} is back at deploy #${number}.`, output)),
});

/**
 * @param {string} stack
 * @param {DeploySummary} [latest]
 * @returns {Action<{}>}
 */
export const undoDeployAction = (stack, latest) => ({
  title: `Roll back the last deploy of ${stack}`,
  confirmLabel: "Roll back",
  isDestructive: true,
  isWide: true,
  form: () => html`
    <p>The services that it changed become as they were before. Jobs do not run again, and the data in volumes stays as it is.
      ${" "}Older deploys are under History.</p>
    ${(latest?.Outcome === "rolled-back" || latest?.Source.Kind === "rollback") && html`
      <${Notice} tone="warning" title="The last change was already a rollback">Another one may apply what it has undone. Check the plan.<//>`}`,
  command: () => command("stack", "rollback", stack),
  ...plannedChange(stack, () => ({ Kind: "rollback", To: null }), (output) => success(`The stack ${stack} is rolled back.`, output)),
});

/**
 * @param {string} stack
 * @returns {Action<{}>}
 */
export const removeAction = (stack) => ({
  title: `Remove ${stack}`,
  confirmLabel: "Remove",
  isDestructive: true,
  confirmName: stack,
  form: () => html`<p>The stack's history and its stored files are removed too, so this cannot be rolled back. Volumes keep their data.</p>`,
  command: () => command("stack", "rm", stack),
  ...plannedChange(stack, () => ({ Kind: "remove" }), () => {
    navigate("#/stacks");
    return `The stack ${stack} is removed.`;
  }),
});

/**
 * @param {string} stack
 * @param {DeploySummary} deploy
 * @returns {Action<{}>}
 */
export const stopAction = (stack, { Number: number }) => ({
  title: `Stop deploy #${number} of ${stack}`,
  confirmLabel: "Stop",
  isDestructive: true,
  form: () => html`<p>The deploy makes no further changes. Those that it has made stay, and their rolling updates go on. You can then deploy again or roll back.</p>`,
  command: () => `# Ctrl-C in ${command("stack", "deploy", stack)}`,
  run: async () => {
    await change("POST", apiPath`/x/v1/stacks/${stack}/cancel`);
    return `Deploy #${number} of ${stack} is stopped. The history shows its outcome shortly.`;
  },
});
