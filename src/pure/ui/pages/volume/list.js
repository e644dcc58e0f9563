// The list of all volumes, with the troubled ones first, and the backups of the cluster's own state.

import { alarmTone } from "../../components/alarm.js";
import { FilterCheckbox, FilterInput, FilterSegments, useFilter } from "../../components/form.js";
import { Card, EmptyState, Loaded, Page } from "../../components/layout.js";
import { VolumeLink } from "../../components/links.js";
import { Badge, StatusDot } from "../../components/status.js";
import { Table } from "../../components/table.js";
import { command, plural } from "../../lib/format.js";
import { isTroubled, volumeHealth } from "../../lib/health.js";
import { html, useMemo } from "../../lib/html.js";
import { useResource } from "../../lib/resource.js";
import { useQueryParameter } from "../../lib/router.js";
import { may } from "../../lib/session.js";
import { ClusterBackups } from "./cluster-backups.js";
import { CopyKind, CopyNode, CopySize, CopyStateBadge, LastBackup, Replicas, Standby, copyTone, isUsable, troubledFirst } from "./copies.js";

/** @import { Column } from "../../components/table.js" */
/** @import { ApiVolume } from "../../api-types.js" */

/** @param {ApiVolume} copy */
const keyOf = (copy) => `${copy.Node}/${copy.Name}`;

/** @type {Record<string, (copy: ApiVolume) => boolean>} */
const SELECTIONS = {
  troubled: (copy) => isTroubled(copyTone(copy)),
  unprotected: (copy) => copy.Standing === "current" && !copy.BackupSchedule,
  unused: (copy) => copy.State !== "in use",
};

/**
 * Returns the rows of the list: a volume's standby and stale copies are counted in the row of its current copy.
 * @param {ApiVolume[]} copies
 */
function groupCopies(copies) {
  /** @type {Map<string, ApiVolume[]>} */
  const inactive = new Map(copies.filter((copy) => copy.Standing === "current").map((copy) => [copy.Name, []]));
  for (const copy of copies) if (!isUsable(copy)) inactive.get(copy.Name)?.push(copy);
  return { rows: troubledFirst(copies.filter((copy) => isUsable(copy) || !inactive.has(copy.Name))), inactive };
}

/** @param {{ copy: ApiVolume, others: ApiVolume[] }} props */
function OtherCopies({ copy, others }) {
  if (!isUsable(copy)) return html`only this one: <${CopyKind} copy=${copy} />`;
  const standbys = others.filter((other) => other.Standing === "standby" && other.Hostname !== copy.Copy?.Node);
  const stale = others.filter((other) => other.Standing !== "standby").length;
  return html`
    ${copy.Copy && html`<div>standby on <${Standby} copy=${copy} /></div>`}
    ${standbys.length > 0 && html`<div>${plural(standbys.length, "unsynced standby")}</div>`}
    ${stale > 0 && html`<div class="muted">${plural(stale, "stale copy", "stale copies")}</div>`}`;
}

/** @param {{ copies: ApiVolume[] }} props */
function VolumeTable({ copies }) {
  const matches = useFilter(), [selection] = useQueryParameter("show"), [showsSizes] = useQueryParameter("sizes");
  // Nodes count every file for this, so the sizes are read only on request, and once.
  const measured = useResource(showsSizes ? "/x/v1/volumes" : null, { size: true }, { intervalMs: 0 });
  const sizes = useMemo(() => new Map(/** @type {ApiVolume[]} */ (measured.data ?? []).map((copy) => [keyOf(copy), copy.Size])), [measured.data]);
  const { rows, inactive } = useMemo(() => groupCopies(copies), [copies]);
  /** @param {ApiVolume} copy */
  const sizeOf = (copy) => sizes.get(keyOf(copy)) ?? (measured.data || measured.error ? null : undefined);
  /** @type {(Column<ApiVolume> | false)[]} */
  const columns = [
    { label: "Volume", cell: (copy) => html`<${StatusDot} tone=${copyTone(copy)} /><${VolumeLink} name=${copy.Name} />`, sortBy: (copy) => copy.Name },
    {
      label: "State",
      cell: (copy) => html`
        <div class="row"><${CopyStateBadge} copy=${copy} />${volumeHealth(copy).Alarms.map((alarm) => html`<${Badge} tone=${alarmTone(alarm)}>${alarm.Name}<//>`)}</div>`,
      sortBy: (copy) => copy.State,
    },
    { label: "Node", cell: (copy) => html`<${CopyNode} copy=${copy} />`, sortBy: (copy) => copy.Hostname },
    { label: "Data of", cell: (copy) => html`<${Replicas} names=${copy.Services} />`, isSecondary: true },
    showsSizes !== "" && { label: "Size", cell: (copy) => html`<${CopySize} bytes=${sizeOf(copy)} />`, sortBy: (copy) => sizeOf(copy) ?? -1, isNumeric: true },
    { label: "Last backup", cell: (copy) => html`<${LastBackup} copy=${copy} />`, sortBy: (copy) => copy.Backup?.Last ?? "", isSecondary: true },
    { label: "Other copies", cell: (copy) => html`<${OtherCopies} copy=${copy} others=${inactive.get(copy.Name) ?? []} />`, isSecondary: true },
  ];
  const shown = rows.filter((copy) => (SELECTIONS[selection]?.(copy) ?? true) && matches(copy.Name, copy.Hostname, ...copy.Services));
  return html`
    <div class="row">
      <${FilterInput} label="Filter volumes" />
      <${FilterSegments} label="Volumes to show" parameter="show"
        options=${[["", "All"], ["troubled", "Troubled"], ["unprotected", "No backups"], ["unused", "Not in use"]]} />
      <${FilterCheckbox} label="Measure sizes" parameter="sizes" />
    </div>
    <${Card}><${Table} label="Volumes" columns=${columns} rows=${shown} rowKey=${keyOf} empty=${html`<p class="muted">No volume matches.</p>`} /><//>`;
}

const NoVolumes = () => html`
  <${Card}>
    <${EmptyState} icon="volume" title="No volumes yet" command=${command("service", "create", "--name", "db", "--mount", "source=db-data,target=/data", "IMAGE")}>
      A volume is created when a service first mounts it. The service then stays on the node that has its data.
    <//>
  <//>`;

export default function VolumeListPage() {
  const resource = useResource("/x/v1/volumes");
  return html`
    <${Page} title="Volumes">
      <${Loaded} resource=${resource}>
        ${(/** @type {ApiVolume[]} */ copies) => (copies.length > 0 ? html`<${VolumeTable} copies=${copies} />` : html`<${NoVolumes} />`)}
      <//>
      ${may("administer") && html`<${ClusterBackups} />`}
    <//>`;
}
