// Turns an action of `POST /x/v1/services/{id}/apply` into a dialog that shows the manager's plan for it.

import { ActionButton } from "../../components/action.js";
import { Difference, Message } from "../../components/text.js";
import { apiPath, change } from "../../lib/api.js";
import { cluster, findByName } from "../../lib/cluster.js";
import { capitalize } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { href } from "../../lib/router.js";
import { imageAction } from "../stack/forms/image.js";
import { Cautions } from "../stack/plan.js";

/** @import { Action } from "../../components/action.js" */
/** @import { FieldChange, ServiceActionPlanResponse, ServiceDetailResponse } from "../../api-types.js" */
/** @import { ActionKind } from "./types.js" */

/**
 * @template Values
 * @typedef {object} ServiceActionOptions
 * @property {(values: Values) => ({ Kind: ActionKind } & Record<string, unknown>) | null} request `null` while the form asks for no change.
 * @property {string} done What is announced afterwards.
 * @property {number} [version] The version of the service that the form was filled from; by default that of the plan.
 * @property {() => void} [onDone]
 */

/** @param {{ changes: FieldChange[] }} props */
export function FieldChanges({ changes }) {
  const lines = changes.flatMap(({ Field: field, From: from, To: to }) =>
    [...(from === null ? [] : [`- ${field}: ${from}`]), ...(to === null ? [] : [`+ ${field}: ${to}`])]);
  return html`<${Difference} label="Changed fields" lines=${lines} />`;
}

/**
 * Leads to the places where a change is made so that deploys keep it.
 * @param {{ service: string, settings: ServiceActionPlanResponse["UndoneBy"] }} props
 */
function LastingChanges({ service, settings }) {
  const stack = findByName(cluster.value.services, service)?.Stack;
  if (!stack || settings.length === 0) return null;
  // A variable may be written in the file itself.
  const tabs = [...new Set([...settings, "file"])].filter((setting) => setting !== "image");
  /** @param {Event} event */
  const close = (event) => /** @type {HTMLElement} */ (event.currentTarget).closest("dialog")?.close();
  return html`
    <div class="row">
      <span>To make it last, change the stack:</span>
      ${settings.includes("image") && html`<${ActionButton} action=${() => imageAction(stack, service)}>Image<//>`}
      ${tabs.map((tab) => html`<a class="button" href=${href(["stacks", stack, tab])} onClick=${close}>${capitalize(tab)}</a>`)}
    </div>`;
}

/** @param {{ service: string, plan: ServiceActionPlanResponse }} props */
const Plan = ({ service, plan }) => html`
  ${plan.Changes.length > 0 && html`<${FieldChanges} changes=${plan.Changes} />`}
  ${plan.Effects.map((effect) => html`<p><${Message} text=${effect} /></p>`)}
  <${Cautions} texts=${plan.Warnings} />
  <${LastingChanges} service=${service} settings=${plan.UndoneBy} />`;

/**
 * Reads the text of a number input.
 * @param {string} text
 * @param {string} subject
 */
export function wholeNumber(text, subject) {
  if (!/^\d{1,9}$/.test(text)) throw new Error(capitalize(`the ${subject} must be a whole number of at most nine digits.`));
  return Number(text);
}

/**
 * @template {object} Values
 * @param {ServiceDetailResponse} detail
 * @param {Omit<Action<Values>, "plan" | "run"> & ServiceActionOptions<Values>} options
 * @returns {Action<Values>}
 */
export function plannedAction(detail, { request, done, version, onDone, ...dialog }) {
  /** @type {WeakMap<Values, number>} The version of the service from which the plan for each state of the form was made. */
  const plannedVersions = new WeakMap();
  return {
    ...dialog,
    async plan(values) {
      const action = request(values);
      if (!action) return html`<p class="muted">Nothing is changed yet.</p>`;
      /** @type {ServiceActionPlanResponse} */
      const plan = await change("POST", apiPath`/x/v1/services/${detail.ID}/plan`, { Action: action, Version: version });
      plannedVersions.set(values, plan.Version);
      return html`<${Plan} service=${detail.Name} plan=${plan} />`;
    },
    async run(values) {
      const action = request(values);
      if (!action) return "Nothing was changed.";
      await change("POST", apiPath`/x/v1/services/${detail.ID}/apply`, { Action: action, Version: plannedVersions.get(values) });
      onDone?.();
      return done;
    },
  };
}
