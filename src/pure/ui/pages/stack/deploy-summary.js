// The parts of a deploy's record that all lists of deploys show.

import { Badge } from "../../components/status.js";
import { capitalize } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { href } from "../../lib/router.js";

/** @import { Tone } from "../../types.js" */
/** @import { DeploySummary } from "../../api-types.js" */

/** @type {Partial<Record<DeploySummary["Outcome"], Tone>>} */
const OUTCOME_TONES = { running: "busy", succeeded: "good", failed: "bad", "rolled-back": "warning", interrupted: "warning" };
const MAX_NAMED_SERVICES = 3;

/**
 * The outcome of a deploy. Only a stack's latest deploy has a colour, because earlier ones say nothing about the present.
 * @param {{ deploy: DeploySummary, isLatest: boolean }} props
 */
export const Outcome = ({ deploy: { Outcome: outcome }, isLatest }) =>
  html`<${Badge} tone=${isLatest ? OUTCOME_TONES[outcome] : undefined}>${outcome === "unknown" ? "observed" : outcome.replace("-", " ")}<//>`;

/** @param {DeploySummary} deploy */
export const sourceText = ({ Source: source }) => ({
  "command-line": "Command line",
  dashboard: "Dashboard",
  git: `Git ${source.Commit?.slice(0, 8)}`,
  rollback: source.To ? `Rollback to #${source.To}` : "Rollback",
  "taken-over": "Existing stack",
  external: "Change outside a deploy",
})[source.Kind];

/**
 * Says which services a deploy has changed, such as `Updated web, worker; removed cache`.
 * @param {string} stack
 * @param {DeploySummary} deploy
 */
export function changesText(stack, { Changes: changes, IsApplying: isApplying }) {
  /** @type {[verb: string, names: string[]][]} */
  const lists = [["created", changes.Created], ["updated", changes.Updated], ["removed", changes.Removed]];
  const parts = lists.filter(([, names]) => names.length > 0).map(([verb, names]) => (names.length > MAX_NAMED_SERVICES
    ? `${verb} ${names.length}${changes.Omitted > 0 ? "+" : ""} services`
    : `${verb} ${names.map((name) => (name.startsWith(`${stack}_`) ? name.slice(stack.length + 1) : name)).join(", ")}`));
  return capitalize(parts.join("; ")) || (isApplying ? "Making changes…" : "No service changed");
}

/**
 * @param {string} stack
 * @param {number} number
 */
export const deployAddress = (stack, number) => href(["stacks", stack, "history", number]);
