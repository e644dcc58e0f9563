// The backup schedule, the stored backups and the snapshots of a volume.

import { ActionButton } from "../../components/action.js";
import { FilterSelect } from "../../components/form.js";
import { Card, Facts, Loaded } from "../../components/layout.js";
import { VolumeLink } from "../../components/links.js";
import { Table } from "../../components/table.js";
import { Message, RelativeTime } from "../../components/text.js";
import { apiPath } from "../../lib/api.js";
import { findByName, useCluster } from "../../lib/cluster.js";
import { formatBytes } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useResource } from "../../lib/resource.js";
import { stackDenial } from "../../lib/session.js";
import { backupScheduleAction } from "../stack/forms/backup.js";
import { backupLocations } from "./back-up.js";
import { CopyNode, LastBackup, isOnLostNode } from "./copies.js";
import { removeCopyAction } from "./copy-actions.js";
import { NoBackups, downloadAction, restoreAction, verifyAction } from "./restore.js";
import { Verification } from "./verification.js";

/** @import { Column } from "../../components/table.js" */
/** @import { ApiVolume, ListedBackup, VolumeBackupList, VolumeDetailsResponse } from "../../api-types.js" */

/** @param {{ details: VolumeDetailsResponse, copy: ApiVolume }} props */
function ScheduleButton({ details, copy }) {
  const { services } = useCluster();
  const writersFirst = [...details.MountedBy].sort((a, b) => Number(a.ReadOnly) - Number(b.ReadOnly));
  const stack = writersFirst.map((it) => findByName(services, it.Service)?.Stack).find(Boolean);
  const reason = stack ? stackDenial(stack) : "A schedule is stored in a stack's file, and no service of a stack mounts this volume.";
  return html`
    <${ActionButton} disabledReason=${reason} action=${() => backupScheduleAction(stack ?? "", copy.Name)}>${copy.BackupSchedule ? "Edit schedule" : "Schedule backups"}<//>`;
}

/** @param {{ copy: ApiVolume }} props */
function BackupSchedule({ copy }) {
  const schedule = copy.BackupSchedule;
  if (!schedule) return html`<p><strong>This volume has no scheduled backups.</strong></p>`;
  return html`
    <${Facts} items=${[
      ["Last scheduled", html`<${LastBackup} copy=${copy} />`],
      ["Last error", !copy.Alarms?.some((alarm) => alarm.Name === "volume-backup") && copy.Backup?.Error && html`<${Message} text=${copy.Backup.Error} />`],
      ["Next", schedule.Next && (copy.State === "in use" ? html`<${RelativeTime} time=${schedule.Next} />` : "not while no task uses the volume")],
      ["Schedule", html`<code>${schedule.Schedule}</code> ${schedule.TimeZone || "UTC"}`],
      ["Destination", html`<code>${schedule.Destination}</code>`],
      ["Content", `${schedule.Kind === "dump" ? "The output of a dump command" : "The volume's files"}, ${schedule.Encrypted ? "encrypted" : "not encrypted"}`],
      ["Retention", schedule.Keep || "All backups are kept"],
    ]} />`;
}

/**
 * @param {VolumeDetailsResponse} details
 * @param {ApiVolume} copy
 * @param {string} location
 * @returns {Column<ListedBackup>[]}
 */
const backupColumns = (details, copy, location) => [
  { label: "Backup", cell: (backup) => html`<${RelativeTime} time=${backup.Time} />`, sortBy: (backup) => backup.Time },
  { label: "Size", cell: (backup) => formatBytes(backup.Size), sortBy: (backup) => backup.Size, isNumeric: true },
  {
    label: "Content",
    cell: (backup) => html`
      <div>${backup.Kind}${backup.DataSet && !backup.Current && html` <span class="muted">of other data than the current</span>`}</div>
      <div><${Verification} test=${backup.RestoreTest} /></div>`,
  },
  { label: "File", cell: (backup) => html`<code class="muted">${backup.Name}</code>`, isSecondary: true },
  {
    label: "Actions",
    hidesLabel: true,
    cell: (backup) => html`
      <div class="volume-row-actions">
        <${ActionButton} kind="quiet" label=${`Restore ${backup.Name}`} disabledReason=${details.RestoreRefusal}
          action=${() => restoreAction(details, copy, { location, source: backup.Path })}>Restore<//>
        <${ActionButton} kind="quiet" label=${`Verify ${backup.Name}`} action=${() => verifyAction(copy, backup)}
          disabledReason=${details.RestoreRefusal ?? (isOnLostNode(copy) ? "The volume's node is down." : null)}>Verify<//>
        <${ActionButton} kind="quiet" label=${`Download ${backup.Name}`} disabledReason=${details.RestoreRefusal} action=${() => downloadAction(copy, backup)}>Download<//>
      </div>`,
  },
];

/** @param {{ details: VolumeDetailsResponse, copy: ApiVolume, location: string }} props */
export function VolumeBackups({ details, copy, location }) {
  // The manager itself lists the backups of a volume whose node is lost.
  const query = { location, node: isOnLostNode(copy) ? null : copy.Node };
  const resource = useResource(location ? apiPath`/x/v1/volumes/${copy.Name}/backups` : null, query, { intervalMs: 0, refreshOn: `${copy.Backup?.Last} ${copy.RestoreTests?.Result?.Time}` });
  const known = backupLocations(details), locations = [...new Set([...known, location])].filter(Boolean);
  const choice = locations.length > 1
    && html`<${FilterSelect} label="Location of the backups" parameter="location" fallback=${known[0]} options=${locations.map((it) => [it, it])} />`;
  return html`
    <${Card} title="Backups" actions=${html`${choice}<${ScheduleButton} details=${details} copy=${copy} />`}>
      <${BackupSchedule} copy=${copy} />
      ${copy.RestoreTests?.Skipped && html`<p>The last restore test could not run: <${Message} text=${copy.RestoreTests.Skipped} /></p>`}
      ${location && html`<${Loaded} resource=${resource}>${(/** @type {VolumeBackupList} */ list) => html`
        <${Table} label="Backups" columns=${backupColumns(details, copy, location)} rows=${list.Backups} rowKey=${(/** @type {ListedBackup} */ backup) => backup.Path}
          empty=${html`<${NoBackups} list=${list} />`} />`}<//>`}
    <//>`;
}

/** @param {{ details: VolumeDetailsResponse, copy: ApiVolume, location: string }} props */
export function VolumeSnapshots({ details, copy, location }) {
  /** @type {Column<ApiVolume>[]} */
  const columns = [
    { label: "Snapshot", cell: (snapshot) => html`<${VolumeLink} name=${snapshot.Name} />` },
    { label: "Node", cell: (snapshot) => html`<${CopyNode} copy=${snapshot} />`, isSecondary: true },
    {
      label: "Actions",
      hidesLabel: true,
      cell: (snapshot) => html`
        <div class="volume-row-actions">
          <${ActionButton} kind="quiet" label=${`Restore ${snapshot.Name}`} disabledReason=${details.RestoreRefusal}
            action=${() => restoreAction(details, copy, { location, node: snapshot.Node, source: snapshot.Name })}>Restore<//>
          <${ActionButton} kind="quiet" label=${`Remove ${snapshot.Name}`} disabledReason=${details.RestoreRefusal} action=${() => removeCopyAction(snapshot)}>Remove<//>
        </div>`,
    },
  ];
  return details.Snapshots.length > 0 && html`
    <${Card} title="Snapshots">
      <${Table} label="Snapshots" columns=${columns} rows=${details.Snapshots} rowKey=${(/** @type {ApiVolume} */ it) => `${it.Node}/${it.Name}`} />
    <//>`;
}
