// How the copies of volumes are shown in tables.

import { AlarmNotice } from "../../components/alarm.js";
import { NodeLink, ServiceLink } from "../../components/links.js";
import { Badge } from "../../components/status.js";
import { RelativeTime } from "../../components/text.js";
import { cluster, findByName } from "../../lib/cluster.js";
import { compareNames, formatBytes } from "../../lib/format.js";
import { toneRank, volumeHealth } from "../../lib/health.js";
import { html } from "../../lib/html.js";
import { nodeReference } from "../node/summary.js";

/** @import { ApiVolume } from "../../api-types.js" */

const MAX_LISTED_REPLICAS = 3;

/**
 * Whether services may use a copy, which is not so for a standby, superseded or incomplete one.
 * @param {ApiVolume} copy
 */
export const isUsable = (copy) => copy.Standing === null || copy.Standing === "current";

/** @param {ApiVolume} copy */
export const isOnLostNode = (copy) => copy.State === "down" || copy.State === "removed";

/** @param {ApiVolume} copy */
export const copyTone = (copy) => volumeHealth(copy).Tone;

/** @param {ApiVolume[]} copies */
export const troubledFirst = (copies) => copies.map((copy) => ({ copy, rank: toneRank(copyTone(copy)) }))
  .sort((a, b) => a.rank - b.rank || compareNames(a.copy.Name, b.copy.Name) || Number(isUsable(b.copy)) - Number(isUsable(a.copy)))
  .map(({ copy }) => copy);

/**
 * Returns a copy as commands name it: `NODE/NAME`.
 * @param {ApiVolume} copy
 */
export const copyReference = (copy) => `${nodeReference(copy.Node)}/${copy.Name}`;

/**
 * The names of the services or volumes that a plan concerns.
 * @param {{ names: string[] }} props
 */
export const Names = ({ names }) => html`<strong><bdi>${new Intl.ListFormat("en").format(names)}</bdi></strong>`;

/**
 * The alarms about copies. The alarm of a service with several volumes is shown once.
 * @param {{ copies: ApiVolume[] }} props
 */
export function VolumeAlarms({ copies }) {
  const alarms = new Map(copies.flatMap((copy) => volumeHealth(copy).Alarms).map((alarm) => [`${alarm.Name} ${alarm.Subject}`, alarm]));
  return [...alarms].map(([key, alarm]) => html`
    <${AlarmNotice} key=${key} alarm=${alarm}
      subject=${alarm.Service === alarm.Subject ? html`<${ServiceLink} name=${alarm.Subject} />` : html`<bdi>${alarm.Subject}</bdi>`} />`);
}

/** @param {{ copy: ApiVolume }} props */
export function CopyStateBadge({ copy }) {
  const state = volumeHealth(copy).Label, text = { down: "node down", removed: "node removed", drained: "node drained" }[state] ?? state;
  return html`<${Badge} tone=${copyTone(copy)}>${text}<//>`;
}

/** @param {{ copy: ApiVolume }} props */
export const CopyKind = ({ copy }) => (copy.Standing
  ? html`${copy.Standing}${copy.AsOf && html`<span class="muted">, data from <${RelativeTime} time=${copy.AsOf} /></span>`}`
  : html`<span class="muted">not tracked</span>`);

/** @param {{ copy: ApiVolume }} props */
export const CopyNode = ({ copy }) =>
  (cluster.value.nodes.has(copy.Node) ? html`<${NodeLink} name=${nodeReference(copy.Node)}>${copy.Hostname}<//>` : html`<bdi>${copy.Hostname}</bdi>`);

/** @param {{ bytes: number | null | undefined }} props `undefined` while the size is being measured. */
export const CopySize = ({ bytes }) =>
  (typeof bytes === "number" ? formatBytes(bytes) : html`<span class="muted">${bytes === null ? "unknown" : "…"}</span>`);

/**
 * Links to the services of replicas such as `shop_db.1`. The data of a removed service keeps its name.
 * @param {{ names: string[] }} props
 */
export function Replicas({ names }) {
  /** @param {string} replica */
  const link = (replica) => {
    const service = replica.replace(/\.[^.]*$/, ""), text = /\.\d+$/.test(replica) ? replica : service;
    return findByName(cluster.value.services, service)
      ? html`<${ServiceLink} name=${service}>${text}<//>`
      : html`<span class="muted"><bdi>${text}</bdi> (removed)</span>`;
  };
  const more = names.length - MAX_LISTED_REPLICAS;
  return html`${names.slice(0, MAX_LISTED_REPLICAS).map((name, index) => html`${index > 0 && ", "}${link(name)}`)}${more > 0 && ` and ${more} more`}`;
}

/**
 * The age of a copy's last scheduled backup.
 * @param {{ copy: ApiVolume }} props
 */
export function LastBackup({ copy: { Backup: backup, BackupSchedule: schedule, Alarms: alarms } }) {
  const isFailing = Boolean(schedule && backup?.Error) || alarms?.some((it) => it.Name === "volume-backup");
  const age = backup?.Last ? html`<${RelativeTime} time=${backup.Last} />` : html`<span class="muted">${schedule ? "none yet" : "not scheduled"}</span>`;
  return html`${isFailing && html`<${Badge} tone="warning">failing<//> `}${age}`;
}

/**
 * The node of a copy's standby, and how far the standby lags behind.
 * @param {{ copy: ApiVolume }} props
 */
export function Standby({ copy: { Copy: standby } }) {
  if (!standby) return null;
  return html`
    ${standby.Error && html`<${Badge} tone="warning">failing<//> `}<bdi>${standby.Node ?? "a removed node"}</bdi>
    <span class="muted">, ${standby.Of ? html`synced <${RelativeTime} time=${standby.Of} />` : "not synced yet"}</span>`;
}
