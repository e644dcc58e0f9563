// Shows the plan that the manager has made for a change of a stack.

import { Facts, Notice } from "../../components/layout.js";
import { Badge } from "../../components/status.js";
import { Difference, Message } from "../../components/text.js";
import { capitalize } from "../../lib/format.js";
import { html } from "../../lib/html.js";

/** @import { Tone } from "../../types.js" */
/** @import { StackObjectChange, StackPlanResponse } from "../../api-types.js" */

/** @type {Record<StackObjectChange["Action"], [tone: Tone, planned: string, past: string]>} */
const ACTIONS = {
  create: ["good", "create", "created"],
  update: ["busy", "update", "updated"],
  restart: ["warning", "update and restart", "updated"],
  remove: ["bad", "remove", "removed"],
  keep: ["idle", "keep", "kept"],
};
/** @type {[kind: string, label: string][]} */
const KEPT_KINDS = [["build", "Built images of"], ["path", "Paths"], ["secret", "Secrets"], ["config", "Configs"], ["env-file", "env_file of"]];

/** @param {StackPlanResponse} plan */
export const hasChanges = (plan) => plan.Objects.some((object) => object.Action !== "keep");

/** @param {StackObjectChange} object */
const fieldLines = (object) => object.Changes.flatMap(({ Field: field, From: from, To: to }) =>
  [...(from === null ? [] : [`- ${field}: ${from}`]), ...(to === null ? [] : [`+ ${field}: ${to}`])]);

/** @param {{ objects: StackObjectChange[], isPast?: boolean }} props */
export const ObjectChanges = ({ objects, isPast }) => html`
  <ul class="object-changes">
    ${objects.map((object) => {
      const [tone, planned, past] = ACTIONS[object.Action];
      return html`
        <li key=${`${object.Kind} ${object.Name}`}>
          <div class="row">
            <${Badge} tone=${isPast ? undefined : tone}>${isPast ? past : planned}<//>
            <span><span class="muted">${object.Kind}</span> <strong>${object.Name}</strong></span>
          </div>
          ${object.Notes.map((note) => html`<p class="muted"><${Message} text=${capitalize(note)} /></p>`)}
          ${object.Changes.length > 0 && html`<${Difference} label=${`Changes of ${object.Name}`} lines=${fieldLines(object)} />`}
        </li>`;
    })}
  </ul>`;

/**
 * Lists what came from the stack's folder and its shell, and stays as it is deployed.
 * @param {{ plan: StackPlanResponse }} props
 */
export function KeptInputs({ plan }) {
  /** @param {string} source */
  const variables = (source) => plan.Variables.filter((variable) => variable.Source === source).map((variable) => variable.Name).join(", ");
  const items = [
    ...KEPT_KINDS.map(([kind, label]) => [label, plan.Kept.filter((kept) => kept.Kind === kind).map((kept) => kept.Name).join(", ")]),
    ["Values of", variables("deployed")],
  ];
  return html`
    ${variables("unset") && html`<${Facts} items=${[["Not set, so defaults apply", variables("unset")]]} />`}
    ${items.some(([, names]) => names) && html`<h3>Kept as deployed</h3><${Facts} items=${items} />`}`;
}

/** @param {{ texts: string[] }} props */
export const Cautions = ({ texts }) =>
  texts.map((text) => html`<${Notice} tone="warning"><${Message} text=${text.replace(/^(the|this|no) /, capitalize).replace(/\.?$/, ".")} /><//>`);

/** @param {StackPlanResponse} plan */
export const storesVariables = ({ StoredVariables: stored }) => Boolean(stored && stored.Added.length + stored.Replaced.length + stored.Removed.length > 0);

/** @param {{ plan: StackPlanResponse }} props */
export const StoredVariableChanges = ({ plan, plan: { StoredVariables: stored } }) => stored && storesVariables(plan) && html`
  <${Facts} items=${[["New variables", stored.Added.join(", ")], ["New values", stored.Replaced.join(", ")], ["Removed variables", stored.Removed.join(", ")]]} />`;

/** @param {{ plan: StackPlanResponse }} props */
export const PlanView = ({ plan }) => html`
  <${Cautions} texts=${plan.Cautions} />
  <${StoredVariableChanges} plan=${plan} />
  ${!hasChanges(plan) && plan.StoredVariables?.Deployment !== "git" && html`<p>No service changes.${plan.StoresFiles && " The file is stored in the stack's history."}</p>`}
  ${plan.Objects.length > 0 && html`<${ObjectChanges} objects=${plan.Objects} />`}
  ${plan.UnmountedVolumes.length > 0 && html`
    <${Notice} tone="warning" title="Volumes that the stack no longer mounts">
      ${plan.UnmountedVolumes.join(", ")}. Their data stays on its nodes, and is there again when a service mounts them.
    <//>`}
  ${plan.Warnings.length > 0 && html`
    <${Notice} title="Notes">
      <ul>${plan.Warnings.map(({ Text: text, Line: line }) => html`<li>${line && `Line ${line}: `}<${Message} text=${text} /></li>`)}</ul>
    <//>`}
  <${KeptInputs} plan=${plan} />`;
