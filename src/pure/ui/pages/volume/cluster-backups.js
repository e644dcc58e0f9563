// The scheduled backups of the cluster's own state that this manager has written.

import { Card, Facts, Loaded, Notice } from "../../components/layout.js";
import { Badge } from "../../components/status.js";
import { Table } from "../../components/table.js";
import { CommandLine, Message, RelativeTime } from "../../components/text.js";
import { useConnection } from "../../lib/cluster.js";
import { command, compareNames, formatBytes } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useResource } from "../../lib/resource.js";

/** @import { Column } from "../../components/table.js" */
/** @import { BackupFileResponse, BackupsResponse } from "../../api-types.js" */

/** @type {Column<BackupFileResponse>[]} */
const COLUMNS = [
  { label: "File", cell: (file) => html`<code>${file.Name}</code>` },
  { label: "Written", cell: (file) => file.Created && html`<${RelativeTime} time=${file.Created} />` },
  { label: "Size", cell: (file) => formatBytes(file.Size), isNumeric: true, isSecondary: true },
  { label: "Services", cell: (file) => file.Services, isNumeric: true, isSecondary: true },
  { label: "State", cell: (file) => (file.Error ? html`<${Badge} tone="bad">damaged<//> <${Message} text=${file.Error} />` : "verified") },
];

export function ClusterBackups() {
  const { status } = useConnection(), schedule = status?.Backups;
  // The manager verifies every file for this request, so it is repeated only after a new backup.
  const resource = useResource(schedule ? "/x/v1/backups" : null, {}, { intervalMs: 0, refreshOn: schedule?.Last });
  if (!status) return null;
  if (!schedule) {
    return html`
      <${Card} title="Cluster backups">
        <p class="muted">
          The manager <bdi>${status.Name}</bdi> has no schedule for backups of services, secrets and accounts. Add <code>[backup]</code> to
          the settings of every manager, or write one backup now:
        </p>
        <${CommandLine} command=${command("backup", "create", "--passphrase-file", "FILE", "cluster.swarm")} />
      <//>`;
  }
  return html`
    <${Card} title="Cluster backups">
      ${schedule.Failed && html`
        <${Notice} tone="warning" title="The last backup has failed" actions=${html`<span class="muted"><${RelativeTime} time=${schedule.Failed} /></span>`}>
          <${Message} text=${schedule.Error} />
        <//>`}
      <${Facts} items=${[
        ["Last backup", schedule.Last ? html`<${RelativeTime} time=${schedule.Last} />` : "none yet"],
        ["Next backup", schedule.Next && html`<${RelativeTime} time=${schedule.Next} />`],
        ["Destination", html`<code>${schedule.Directory}</code> on <bdi>${status.Name}</bdi>`],
        ["Content", "Services, secrets and accounts, without the data in volumes"],
      ]} />
      <${Loaded} resource=${resource}>${(/** @type {BackupsResponse} */ { Files: files }) => html`
        <${Table} label="Cluster backups" columns=${COLUMNS} rows=${[...files].sort((a, b) => compareNames(b.Name, a.Name))}
          rowKey=${(/** @type {BackupFileResponse} */ file) => file.Name} empty=${html`<p class="muted">The directory has no backup.</p>`} />`}<//>
    <//>`;
}
