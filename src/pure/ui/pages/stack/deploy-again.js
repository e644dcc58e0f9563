// Deploys a stack again from its repository or its stored file. A stack that has neither can only be restarted.

import { ActionButton } from "../../components/action.js";
import { Checkbox } from "../../components/form.js";
import { apiPath, change, get, messageOf } from "../../lib/api.js";
import { command, plural } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { plannedChange, success } from "./actions.js";
import { deployCommitAction } from "./git/actions.js";
import { hasChanges } from "./plan.js";

/** @import { Action } from "../../components/action.js" */
/** @import { Service } from "../../types.js" */
/** @import { ApiGitSource, DeployFile } from "../../api-types.js" */

/** Jobs and completed migrations would run again, and a canary is no part of the stack's file. */
const isRestartable = (/** @type {Service} */ service) => ["replicated", "global"].includes(service.Mode) && service.Wanted > 0 && !service.CanaryOf;

/** @type {(stack: string, names: string[], reason?: string) => Action<{ chosen: string[] }>} */
const restartAction = (stack, names, reason) => ({
  title: `Restart the services of ${stack}`,
  confirmLabel: "Restart",
  values: { chosen: names },
  form: ({ chosen }, update) => html`
    ${reason && html`<p>${reason}</p>`}
    <p>A restart replaces the tasks by each service's update policy, with the same images and settings. Jobs do not run.</p>
    <div class="checkboxes" role="group" aria-label="Services">
      ${names.map((name) => html`
        <${Checkbox} checked=${chosen.includes(name)} onValue=${() => update({ chosen: names.filter((it) => chosen.includes(it) !== (it === name)) })}>
          <span class="message">${name}</span>
        <//>`)}
    </div>`,
  command: ({ chosen }) => command("service", "restart", ...chosen.length > 0 ? chosen : ["SERVICE"]),
  run: async ({ chosen }) => {
    if (chosen.length === 0) throw new Error(names.length > 0 ? "Choose at least one service." : "The stack has no running service.");
    for (const [index, name] of chosen.entries()) {
      await change("POST", apiPath`/x/v1/services/${name}/apply`, { Action: { Kind: "restart" } }).catch((error) => {
        throw new Error(`Not restarted: ${chosen.slice(index).join(", ")}.\n${messageOf(error)}`);
      });
    }
    return `The restart of ${plural(chosen.length, "service")} has begun.`;
  },
});

/**
 * Whether the stack was deployed with the digests of its registries. The cluster's own images have one in any case.
 * @param {Service[]} services
 */
function hasResolvedTags(services) {
  const pulled = services.filter((service) => !service.Image.startsWith("swarm.invalid/"));
  return (pulled.length > 0 ? pulled : services).some((service) => service.Image.includes("@"));
}

/** @type {(stack: string, services: Service[]) => Action<{ refreshesImages: boolean, isAtomic: boolean }>} */
function deployFileAction(stack, services) {
  /** @type {DeployFile[]} */
  let files = [];
  const { plan, run } = plannedChange(stack, (/** @type {{ refreshesImages: boolean, isAtomic: boolean }} */ { refreshesImages }) => (
    { Kind: "deploy", Files: files, Variables: {}, StoreVariables: false, Prune: false, KeepImageTags: !refreshesImages, RefreshImages: refreshesImages }
  ), (output, applied) => success(applied && hasChanges(applied) ? `The stack ${stack} is deployed.` : "Nothing has changed, so nothing was restarted.", output));
  return {
    title: `Deploy ${stack} again`,
    confirmLabel: "Deploy",
    isWide: true,
    values: { refreshesImages: hasResolvedTags(services), isAtomic: true },
    form: ({ refreshesImages, isAtomic }, update) => html`
      <p>The stack's file is deployed with the stored variables. Changes made by hand are undone. Services that do not change keep running.</p>
      <div class="checkboxes">
        <${Checkbox} checked=${refreshesImages} onValue=${() => update({ refreshesImages: !refreshesImages })}>Look for newer images with the same tags<//>
        <${Checkbox} checked=${isAtomic} onValue=${() => update({ isAtomic: !isAtomic })}>Roll everything back if a service fails<//>
      </div>`,
    command: ({ refreshesImages, isAtomic }) => command(
      "stack", "deploy", ...files.flatMap(({ Name: name }) => ["-c", name === "standard input" ? "-" : name]),
      !refreshesImages && "--resolve-image=never", "--no-build", isAtomic && "--atomic", stack),
    // Each plan reads the file again, so that it does not undo a colleague's newer deploy.
    plan: async (values) => {
      const { FilesOf: number } = await get(apiPath`/x/v1/stacks/${stack}/history`);
      if (!number) throw new Error(`The stack ${stack} no longer has a stored file.`);
      ({ Files: files } = await get(apiPath`/x/v1/stacks/${stack}/history/${number}/files`));
      return plan?.(values);
    },
    run,
  };
}

/**
 * @param {{ stack: string, services: Service[], source?: ApiGitSource, hasFile: boolean }} target
 * @returns {Action<any>}
 */
export function deployAgainAction({ stack, services, source, hasFile }) {
  const names = services.filter(isRestartable).map((service) => service.Name);
  if (!source && !hasFile) return restartAction(stack, names, "This stack has no stored file to deploy: paste it under File. Until then, it can only be restarted.");
  /** @type {Action<any>} */
  const action = source ? deployCommitAction(source) : deployFileAction(stack, services);
  const restart = names.length > 0 && html`<div><${ActionButton} action=${() => restartAction(stack, names)}>Restart the services instead<//></div>`;
  return { ...action, form: (values, update) => html`${action.form?.(values, update)}${restart}` };
}
