// The actions in the heading of a service's page. The manager says which of them apply.

import { ActionButton } from "../../components/action.js";
import { Field, valueOf } from "../../components/form.js";
import { command } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { href, navigate } from "../../lib/router.js";
import { editAction } from "./edit-action.js";
import { plannedAction, wholeNumber } from "./planned-action.js";

/** @import { ServiceConfigurationResponse, ServiceDetailResponse } from "../../api-types.js" */
/** @import { ActionKind } from "./types.js" */

/** @param {ServiceDetailResponse} detail */
const scaleAction = (detail) => plannedAction(detail, {
  title: `Scale ${detail.Name}`, confirmLabel: "Scale", done: `${detail.Name} is scaled.`,
  values: { replicas: String(detail.Replicas) },
  form: ({ replicas }, update) => html`
    <${Field} label=${detail.Actions.includes("run") ? "Completions" : "Replicas"}>
      <input type="number" min="0" required value=${replicas} onInput=${(/** @type {Event} */ event) => update({ replicas: valueOf(event) })} />
    <//>`,
  request: ({ replicas }) => (replicas === String(detail.Replicas) ? null : { Kind: "scale", Replicas: wholeNumber(replicas, "count") }),
  command: ({ replicas }) => command("service", "scale", `${detail.Name}=${replicas}`),
});

/**
 * Returns an action without a form, whose kind is also its subcommand of `swarm service`.
 * @param {ServiceDetailResponse} detail
 * @param {ActionKind} kind
 * @param {string} verb
 * @param {{ done: string, isDestructive?: boolean, isWide?: boolean }} options
 */
const simpleAction = (detail, kind, verb, options) => plannedAction(detail, {
  title: `${verb} ${detail.Name}`, confirmLabel: verb, request: () => ({ Kind: kind }), command: () => command("service", kind, detail.Name), ...options,
});

/** @param {ServiceDetailResponse} detail */
export const rollbackAction = (detail) => simpleAction(detail, "rollback", "Roll back", { done: `${detail.Name} is being rolled back.`, isWide: true });

/** @param {ServiceDetailResponse} detail */
const removeAction = (detail) => plannedAction(detail, {
  title: `Remove ${detail.Name}`, confirmLabel: "Remove", isDestructive: true, done: `${detail.Name} is removed.`,
  request: () => ({ Kind: "remove" }), command: () => command("service", "rm", detail.Name), onDone: () => navigate(href(["services"])),
});

/** @param {{ detail: ServiceDetailResponse, configuration?: ServiceConfigurationResponse, denial: string | null }} props */
export function ActionButtons({ detail, configuration, denial }) {
  const name = detail.Name;
  /** @type {[kind: ActionKind, label: string, action: (() => import("../../components/action.js").Action<any>) | undefined, style?: string][]} */
  const buttons = [
    ["run", "Run now", () => simpleAction(detail, "run", "Run", { done: `A run of ${name} is requested.` }), "primary"],
    ["start", "Start", () => simpleAction(detail, "start", "Start", { done: `${name} is starting.` }), "primary"],
    ["scale", "Scale", () => scaleAction(detail)],
    ["restart", "Restart", () => simpleAction(detail, "restart", "Restart", { done: `${name} is restarting.` })],
    ["update", "Edit", configuration && (() => editAction(detail, configuration))],
    ["rollback", "Roll back", () => rollbackAction(detail)],
    ["stop", "Stop", () => simpleAction(detail, "stop", "Stop", { done: `${name} is stopping.`, isDestructive: true })],
    ["remove", "Remove", () => removeAction(detail), "danger"],
  ];
  return buttons.map(([kind, label, action, style]) =>
    (action || denial) && detail.Actions.includes(kind)
    && html`<${ActionButton} key=${kind} disabledReason=${denial} action=${action} kind=${style}>${label}<//>`);
}
