// The actions that bring a volume to another node: a move, and a standby copy.

import { Field, Select } from "../../components/form.js";
import { Message } from "../../components/text.js";
import { apiPath, get } from "../../lib/api.js";
import { command, formatDuration, plural } from "../../lib/format.js";
import { html, useEffect } from "../../lib/html.js";
import { useResource } from "../../lib/resource.js";
import { nodeReference } from "../node/summary.js";
import { Names, copyReference } from "./copies.js";
import { runOperation } from "./operations.js";

/** @import { Action } from "../../components/action.js" */
/** @import { ApiVolume, VolumeDestination } from "../../api-types.js" */
/** @typedef {"MoveRefusal" | "StandbyRefusal"} RefusalField */

const SYNC_INTERVALS_SECONDS = [60, 300, 900, 3600, 21600, 86400];
const DEFAULT_SYNC_INTERVAL_SECONDS = 900;

/** @param {ApiVolume} copy */
const destinationsPath = (copy) => apiPath`/x/v1/volumes/${copy.Name}/destinations`;

/**
 * The choice of a node. The best one that can take the volume is chosen at first.
 * @param {{ copy: ApiVolume, refusal: RefusalField, node: string, update: (changes: { node: string }) => void }} props
 */
function DestinationField({ copy, refusal, node, update }) {
  /** @type {VolumeDestination[]} */
  const all = useResource(destinationsPath(copy), { from: copy.Node }, { intervalMs: 0 }).data ?? [];
  const sorted = [...all].sort((a, b) => Number(Boolean(a[refusal])) - Number(Boolean(b[refusal])));
  const best = (refusal === "StandbyRefusal" && all.find((it) => it.Standby)) || sorted[0];
  useEffect(() => { if (!node && best) update({ node: best.Node }); }, [best]);
  const unfit = all.filter((it) => it[refusal] && it.Node !== node);
  return html`
    <${Field} label="To node" hint=${`The volume is on ${copy.Hostname}.`}>
      <${Select} required value=${node} onValue=${(/** @type {string} */ it) => update({ node: it })}
        options=${sorted.map((it) => [it.Node, it[refusal] ? `${it.Hostname} (cannot take it)` : it.Hostname])} />
    <//>
    ${unfit.length > 0 && html`
      <details>
        <summary>${plural(unfit.length, "other node")} cannot take it</summary>
        ${unfit.map((it) => html`<p><strong><bdi>${it.Hostname}</bdi></strong>: <${Message} text=${it[refusal]} /></p>`)}
      </details>`}`;
}

/**
 * Returns what a transfer to a node would do, or throws why it is refused.
 * @param {ApiVolume} copy
 * @param {RefusalField} refusal
 * @param {string} node
 */
async function planTransfer(copy, refusal, node) {
  /** @type {VolumeDestination[]} */
  const all = await get(destinationsPath(copy), { from: copy.Node });
  if (all.length === 0) throw new Error("The cluster has no other node. Add a host first.");
  const destination = all.find((it) => it.Node === node);
  if (destination?.[refusal]) throw new Error(destination[refusal]);
  return destination;
}

/**
 * @param {ApiVolume} copy
 * @returns {Action<{ node: string }>}
 */
export const moveAction = (copy) => ({
  title: `Move ${copy.Name}`,
  confirmLabel: "Move",
  values: { node: "" },
  isComplete: ({ node }) => node !== "",
  form: ({ node }, update) => html`<${DestinationField} copy=${copy} refusal="MoveRefusal" node=${node} update=${update} />`,
  command: ({ node }) => command("volume", "move", copyReference(copy), nodeReference(node) || "NODE"),
  plan: async ({ node }) => {
    const plan = await planTransfer(copy, "MoveRefusal", node);
    if (!plan) return null;
    const host = html`<bdi>${plan.Hostname}</bdi>`;
    return html`
      <p><${Names} names=${plan.Volumes} /> ${plan.Volumes.length > 1 ? "are used together, and are" : "is"} copied to ${host}.</p>
      <p>${plan.Services.length > 0 ? html`<${Names} names=${plan.Services} /> will stop only for the last changes, and then start on ${host}.` : "No service stops."}</p>
      ${plan.Standby && html`<p>The standby copy on ${host} becomes the volume.${!copy.Failover && " No other one is kept until you ask for it."}</p>`}
      <p>The old copy stays on <bdi>${copy.Hostname}</bdi> until you remove it.</p>`;
  },
  run: ({ node }, showProgress) => runOperation({ volume: copy.Name, route: "move", query: { from: copy.Node, to: node } }, showProgress),
});

/**
 * @param {ApiVolume} copy
 * @returns {Action<{ node: string, seconds: number }>}
 */
export function standbyAction(copy) {
  const initial = copy.Copy?.Every ?? DEFAULT_SYNC_INTERVAL_SECONDS;
  const intervals = [...new Set([...SYNC_INTERVALS_SECONDS, initial])].sort((a, b) => a - b);
  return {
    title: `Keep a standby copy of ${copy.Name}`,
    confirmLabel: "Keep a copy",
    values: { node: "", seconds: initial },
    isComplete: ({ node }) => node !== "",
    form: ({ node, seconds }, update) => html`
      <${DestinationField} copy=${copy} refusal="StandbyRefusal" node=${node} update=${update} />
      <${Field} label="Sync every">
        <${Select} value=${String(seconds)} onValue=${(/** @type {string} */ it) => update({ seconds: Number(it) })}
          options=${intervals.map((it) => [String(it), formatDuration(it * 1000)])} />
      <//>`,
    command: ({ node, seconds }) =>
      command("volume", "copy", "--every", seconds % 60 === 0 ? `${seconds / 60}m` : `${seconds}s`, copyReference(copy), nodeReference(node) || "NODE"),
    plan: async ({ node }) => {
      const plan = await planTransfer(copy, "StandbyRefusal", node);
      return plan && html`
        <p>The volume is copied to <bdi>${plan.Hostname}</bdi> now, which needs twice its size. Each sync pauses its containers briefly.</p>
        ${copy.Copy?.Node && !plan.Standby && html`<p>The copy on <bdi>${copy.Copy.Node}</bdi> is no longer synced.</p>`}
        <p>If <bdi>${copy.Hostname}</bdi> is lost, you can switch to the copy on this page. A deploy keeps this setting.</p>`;
    },
    run: ({ node, seconds }, showProgress) => runOperation({ volume: copy.Name, route: "copy", query: { from: copy.Node, to: node, every: seconds } }, showProgress),
  };
}

/**
 * @param {ApiVolume} copy
 * @param {ApiVolume[]} copies All copies of the volume.
 * @returns {Action<object>}
 */
export function stopStandbyAction(copy, copies) {
  // The request must name an existing node, and that of the standby copy may have been removed.
  const to = (copies.find((it) => it.Standing === "standby" && it.Hostname === copy.Copy?.Node) ?? copy).Node;
  return {
    title: `Stop syncing the standby copy of ${copy.Name}`,
    confirmLabel: "Stop syncing",
    form: () => html`<p>The copy stays as it is until you remove it.${copy.Failover && " The volume will no longer fail over."}</p>`,
    command: () => command("volume", "copy", "--every", "0", copyReference(copy), nodeReference(to)),
    run: async (_, showProgress) => {
      await runOperation({ volume: copy.Name, route: "copy", query: { from: copy.Node, to, every: 0 } }, showProgress);
      return `The standby copy of ${copy.Name} is no longer synced.`;
    },
  };
}
