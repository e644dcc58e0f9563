// The page of one volume: its copies on all nodes, its services and its backups.

import { ActionButton } from "../../components/action.js";
import { FilterSelect } from "../../components/form.js";
import { Card, Columns, Facts, Loaded, Notice, Page } from "../../components/layout.js";
import { ServiceLink } from "../../components/links.js";
import { Table } from "../../components/table.js";
import { Message, RelativeTime } from "../../components/text.js";
import { apiPath } from "../../lib/api.js";
import { formatDuration } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useResource } from "../../lib/resource.js";
import { navigate, useQueryParameter } from "../../lib/router.js";
import { backUpAction, backupLocations } from "./back-up.js";
import { VolumeBackups, VolumeSnapshots } from "./backups.js";
import { CopyKind, CopyNode, CopySize, CopyStateBadge, Replicas, Standby, VolumeAlarms, isOnLostNode, isUsable, troubledFirst } from "./copies.js";
import { detachAction, removeCopyAction, switchToCopyAction } from "./copy-actions.js";
import { VolumeOperations } from "./operations.js";
import { restoreAction } from "./restore.js";
import { moveAction, standbyAction, stopStandbyAction } from "./transfer.js";

/** @import { Column } from "../../components/table.js" */
/** @import { PageProps } from "../../types.js" */
/** @import { ApiVolume, VolumeDetailsResponse } from "../../api-types.js" */

/**
 * Returns why the data of a copy cannot be read, or `null` if it can.
 * @param {ApiVolume} copy
 */
function unavailability(copy) {
  if (isOnLostNode(copy)) return `The volume's node ${copy.Hostname} is ${copy.State}.`;
  return copy.State === "missing" ? `The volume is missing from ${copy.Hostname}.` : null;
}

/** @param {{ details: VolumeDetailsResponse, copy: ApiVolume }} props */
function CopyButtons({ details, copy }) {
  const isReserve = !isUsable(copy) && copy.Standing !== "incomplete";
  const isSpare = copy.Tied?.length === 0 && copy.State !== "in use" && !details.Copies.some((it) => it.Standing === "newer");
  const onRemoved = () => { if (details.Copies.length === 1) navigate("#/volumes"); };
  return !unavailability(copy) && html`
    <div class="volume-row-actions">
      ${isReserve && html`
        <${ActionButton} kind="quiet" label=${`Switch to the copy on ${copy.Hostname}`} disabledReason=${details.TransferRefusal}
          action=${() => switchToCopyAction(copy)}>Switch<//>`}
      ${isSpare && html`
        <${ActionButton} kind="quiet" label=${`Remove the copy on ${copy.Hostname}`} disabledReason=${details.RemoveRefusal}
          action=${() => removeCopyAction(copy, onRemoved)}>Remove<//>`}
    </div>`;
}

/** @param {{ name: string, details: VolumeDetailsResponse, copies: ApiVolume[] }} props */
function Copies({ name, details, copies }) {
  // Nodes count every file for this, so the sizes are not polled.
  const measured = useResource(apiPath`/x/v1/volumes/${name}/details`, { size: true }, { intervalMs: 0, refreshOn: copies.length });
  /** @param {ApiVolume} copy */
  const sizeOf = (copy) => /** @type {VolumeDetailsResponse | undefined} */ (measured.data)?.Copies.find((it) => it.Node === copy.Node)?.Size
    ?? (measured.data || measured.error ? null : undefined);
  /** @type {Column<ApiVolume>[]} */
  const columns = [
    { label: "Node", cell: (copy) => html`<${CopyNode} copy=${copy} />` },
    { label: "Copy", cell: (copy) => html`<${CopyKind} copy=${copy} />` },
    { label: "State", cell: (copy) => html`<${CopyStateBadge} copy=${copy} />` },
    { label: "Data of", cell: (copy) => html`<${Replicas} names=${copy.Services} />`, isSecondary: true },
    { label: "Size", cell: (copy) => html`<${CopySize} bytes=${sizeOf(copy)} />`, isNumeric: true, isSecondary: copies.length > 1 },
    { label: "Actions", cell: (copy) => html`<${CopyButtons} details=${details} copy=${copy} />`, hidesLabel: true },
  ];
  return html`<${Card} title="Copies"><${Table} label="Copies" columns=${columns} rows=${copies} rowKey=${(/** @type {ApiVolume} */ copy) => copy.Node} /><//>`;
}

/** @param {{ details: VolumeDetailsResponse, copy: ApiVolume }} props */
function VolumeFacts({ details, copy }) {
  const services = details.MountedBy.map(({ Service: service, ReadOnly: isReadOnly }) =>
    html`<div><${ServiceLink} name=${service} />${isReadOnly && html` <span class="muted">read-only</span>`}</div>`);
  return html`
    <${Card} title="Details">
      <${Facts} items=${[
        ["Mounted by", services.length > 0 ? services : "no service"],
        ["Last used", copy.State !== "in use" && copy.LastUse && html`<${RelativeTime} time=${copy.LastUse} />`],
      ]} />
    <//>`;
}

/** @param {{ details: VolumeDetailsResponse, copy: ApiVolume }} props */
function StandbyCard({ details, copy }) {
  const { Copy: standby, Failover: failover } = copy;
  return html`
    <${Card} title="Standby copy">
      ${!standby && html`<p class="muted">None is kept. With a copy on another node, the services can continue if this one is lost.</p>`}
      ${(standby || failover) && html`<${Facts} items=${[
        ["Node", standby && html`<${Standby} copy=${copy} />`],
        ["Sync interval", standby && formatDuration(standby.Every * 1000)],
        ["Sync error", standby?.Error && html`<${Message} text=${standby.Error} />`],
        ["Failover", failover && (failover.Ready ? "automatic" : html`not ready: <${Message} text=${failover.Reason} />`)],
      ]} />`}
      <div class="row">
        ${!failover && html`
          <${ActionButton} disabledReason=${details.TransferRefusal ?? unavailability(copy)} action=${() => standbyAction(copy)}>
            ${standby ? "Change" : "Keep a standby copy"}
          <//>`}
        ${(standby || failover) && html`
          <${ActionButton} disabledReason=${details.UnscheduleRefusal} action=${() => stopStandbyAction(copy, details.Copies)}>Stop syncing<//>`}
      </div>
    <//>`;
}

/** @param {{ details: VolumeDetailsResponse, copy: ApiVolume }} props */
const RecoveryOptions = ({ details, copy }) => html`
  <${Notice} title="If the data does not come back"
    actions=${html`<${ActionButton} disabledReason=${details.TransferRefusal} action=${() => detachAction(copy)}>Detach<//>`}>
    Switch to another copy, or restore a backup of the files. For a database dump, first detach the volume, so that the database starts empty.
  <//>`;

/** @param {PageProps} props */
export default function VolumePage({ path: [name = ""] }) {
  const resource = useResource(apiPath`/x/v1/volumes/${name}/details`);
  /** @type {VolumeDetailsResponse | undefined} */
  const details = resource.data;
  const copies = troubledFirst(details?.Copies ?? []), current = copies.filter((it) => it.Standing === "current");
  // Replicas on several nodes may each have their own data under this name.
  const candidates = current.length > 0 ? current : copies.filter(isUsable);
  const [chosenNode] = useQueryParameter("node"), copy = candidates.find((it) => it.Node === chosenNode) ?? candidates[0] ?? copies[0];
  const [location] = useQueryParameter("location", details && backupLocations(details)[0]);
  const parents = [["Volumes", "#/volumes"]];
  if (!details || !copy) return html`<${Page} title=${name} parents=${parents}><${Loaded} resource=${resource}>${() => null}<//><//>`;

  const unavailable = unavailability(copy);
  const actions = html`
    ${candidates.length > 1 && html`
      <${FilterSelect} label="Node of the copy" parameter="node" fallback=${candidates[0]?.Node} options=${candidates.map((it) => [it.Node, it.Hostname])} />`}
    <${ActionButton} disabledReason=${details.TransferRefusal ?? unavailable} action=${() => moveAction(copy)}>Move<//>
    <${ActionButton} disabledReason=${details.RestoreRefusal} action=${() => restoreAction(details, copy, { location })}>Restore<//>
    <${ActionButton} kind="primary" disabledReason=${details.BackupRefusal ?? unavailable} action=${() => backUpAction(details, copy, location)}>Back up now<//>`;
  return html`
    <${Page} title=${name} parents=${parents} status=${html`<${CopyStateBadge} copy=${copy} />`} actions=${actions}>
      <${Loaded} resource=${resource}>${() => html`
        <${VolumeAlarms} copies=${copies} />
        ${unavailable && copy.Standing === "current" && html`<${RecoveryOptions} details=${details} copy=${copy} />`}
        <${Columns} hasAside>
          <div class="stacked">
            <${VolumeOperations} key=${name} volume=${name} />
            <${Copies} name=${name} details=${details} copies=${copies} />
            <${VolumeBackups} details=${details} copy=${copy} location=${location} />
            <${VolumeSnapshots} details=${details} copy=${copy} location=${location} />
          </div>
          <div class="stacked">
            <${VolumeFacts} details=${details} copy=${copy} />
            ${copy.Standing === "current" && html`<${StandbyCard} details=${details} copy=${copy} />`}
          </div>
        <//>`}<//>
    <//>`;
}
