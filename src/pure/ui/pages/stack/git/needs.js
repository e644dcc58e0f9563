// What the last commit lacks, each with the action that supplies it.

import { ActionButton } from "../../../components/action.js";
import { Field, Select } from "../../../components/form.js";
import { apiPath, change } from "../../../lib/api.js";
import { cluster, sortedByName } from "../../../lib/cluster.js";
import { command } from "../../../lib/format.js";
import { html } from "../../../lib/html.js";
import { denial } from "../../../lib/session.js";
import { nodeReference } from "../../node/summary.js";
import { setValueAction } from "../../secrets-and-configs/set-value.js";
import { BUILDKIT_RISK, useLimits } from "../limits.js";
import { pasteEnvAction, setVariableAction } from "../variable-actions.js";
import { checkDenial, reportCheck } from "./actions.js";

/** @import { Action } from "../../../components/action.js" */
/** @import { ApiGitSource, MissingInput, StackLimits, StackPermission } from "../../../api-types.js" */

/** @param {StackPermission} permission */
const permissionText = ({ Kind: kind, Value: value }) => ({
  "backup-location": html`Write and prune backups in <code>${value}</code>`,
  "backup-label": html`Set the volume label <code class="message">${value}</code>`,
  "buildkit": "Build with BuildKit",
})[kind];

/** @type {(limits: StackLimits, permissions: StackPermission[]) => Action<{}>} */
function allowAction(limits, permissions) {
  const stack = limits.Name, hasBuildKit = permissions.some((it) => it.Kind === "buildkit");
  /** @type {(kind: StackPermission["Kind"], present?: string[]) => (string | undefined)[]} */
  const flags = (kind, present = []) => {
    const added = permissions.filter((it) => it.Kind === kind).map((it) => it.Value);
    return added.length === 0 ? [] : [...present, ...added].flatMap((value) => [`--${kind}`, value]);
  };
  const limit = command("stack", "limit", stack,
    ...flags("backup-location", limits.BackupLocations), ...flags("backup-label", limits.BackupLabels), hasBuildKit && "--buildkit");
  return {
    title: `Allow what ${stack} needs`,
    confirmLabel: "Allow and deploy",
    form: () => html`
      <p>This commit, later commits and the stack's deployers may then:</p>
      <ul>${permissions.map((it) => html`<li>${permissionText(it)}</li>`)}</ul>
      ${hasBuildKit && html`<p>${BUILDKIT_RISK}</p>`}`,
    command: () => `${limit} &&\n${command("stack", "git", "check", "--force", stack)}`,
    run: async () => reportCheck(stack, await change("POST", apiPath`/x/v1/git-sources/${stack}/allow`, { Permissions: permissions })),
  };
}

/** @type {(architecture: string) => Action<{ node: string }>} */
function buildNodeAction(architecture) {
  const nodes = sortedByName([...cluster.value.nodes.values()]).sort((a, b) => Number(a.Manager) - Number(b.Manager));
  return {
    title: "Choose a build node",
    confirmLabel: "Build there",
    values: { node: nodes[0]?.ID ?? "" },
    form: ({ node }, update) => html`
      <${Field} label="Node" hint=${`It must be up and have the architecture ${architecture}. It builds for all stacks.`}>
        <${Select} value=${node} onValue=${(/** @type {string} */ id) => update({ node: id })}
          options=${nodes.map((it) => [it.ID, `${it.Name} (${it.Manager ? "manager" : "worker"})`])} />
      <//>
      <p>Prefer a worker without credentials: builds bypass the network policy, and reach cloud metadata.</p>`,
    command: ({ node }) => command("node", "update", "--label-add", "swarm.builder=true", nodeReference(node)),
    run: async ({ node }) => {
      await change("POST", apiPath`/x/v1/nodes/${node}/update`, { AddLabels: { "swarm.builder": "true" } });
      return `${nodeReference(node)} is a build node.`;
    },
  };
}

/** @param {{ stack: string, input: MissingInput }} props */
function InputRow({ stack, input: { Kind: kind, Name: name = "" } }) {
  if (kind === "env-file") {
    return html`
      <li><span>The variables of <code>.env</code></span><${ActionButton} action=${() => pasteEnvAction(stack, { deploys: false })}>Paste .env<//></li>`;
  }
  if (kind === "build-node") {
    return html`
      <li>
        <span>A node that builds images</span>
        <${ActionButton} disabledReason=${denial("administer")} action=${() => buildNodeAction(name)}>Choose node<//>
      </li>`;
  }
  const isValue = kind === "secret" || kind === "config";
  const action = () => (isValue ? setValueAction(kind, { stack, name }) : setVariableAction(stack, { name, deploys: false }));
  return html`
    <li>
      <span>The ${isValue ? kind : "variable"} <code>${name}</code>${kind === "unset-variable" && ", which is empty until it is set"}</span>
      <${ActionButton} label=${`Set ${name}`} action=${action}>Set<//>
    </li>`;
}

/** @param {{ source: ApiGitSource, permissions: StackPermission[] }} props */
function PermissionsRow({ source, permissions }) {
  const limits = useLimits(source.Stack).data;
  const reason = denial("administer") ?? checkDenial(source) ?? (!limits && "The stack's limits are being read.");
  return html`
    <li>
      <div>An admin's permission${permissions.map((it) => html`<div class="muted">${permissionText(it)}</div>`)}</div>
      <${ActionButton} disabledReason=${reason} action=${() => limits && allowAction(limits, permissions)}>Allow<//>
    </li>`;
}

/** @param {{ source: ApiGitSource }} props */
export function CommitNeeds({ source }) {
  const { MissingInputs: inputs = [], MissingPermissions: permissions = [] } = source.Status.Finished ?? {};
  return html`
    <ul class="commit-needs" aria-label="What the commit needs">
      ${inputs.map((input) => html`<${InputRow} key=${`${input.Kind} ${input.Name}`} stack=${source.Stack} input=${input} />`)}
      ${permissions.length > 0 && html`<${PermissionsRow} source=${source} permissions=${permissions} />`}
    </ul>`;
}
