// The actions that read a backup: restoring it, and downloading it.

import { Checkbox, Field, Select, TextInput, valueOf } from "../../components/form.js";
import { Loaded, Notice } from "../../components/layout.js";
import { apiPath, get } from "../../lib/api.js";
import { cluster, sortedByName } from "../../lib/cluster.js";
import { command, formatBytes, formatTime } from "../../lib/format.js";
import { html, useEffect, useState } from "../../lib/html.js";
import { useResource } from "../../lib/resource.js";
import { may } from "../../lib/session.js";
import { nodeReference } from "../node/summary.js";
import { backupLocations } from "./back-up.js";
import { Names, copyReference, isOnLostNode } from "./copies.js";
import { PassphraseField, passphraseFlags, runOperation } from "./operations.js";
import { verificationText } from "./verification.js";

/** @import { Action } from "../../components/action.js" */
/** @import { ApiVolume, ListedBackup, VolumeBackupList, VolumeDetailsResponse, VolumeRestorePlan } from "../../api-types.js" */

/**
 * @typedef {object} RestoreValues
 * @property {string} node The ID of the node that gets the data.
 * @property {string} location
 * @property {string} source The path of a backup, or the name of a snapshot.
 * @property {string} passphrase
 * @property {boolean} skipsSnapshot
 */

/** @param {ApiVolume} copy */
const passphraseHint = (copy) => (copy.BackupSchedule?.Encrypted ? "Leave it empty for the passphrase of the scheduled backups." : "Only for an encrypted backup.");

const readyNodes = () => sortedByName(cluster.value.nodes.values()).filter((node) => node.State === "ready");

/** @param {ListedBackup} backup */
const backupLabel = ({ Time, Kind, Size, Node, DataSet, Current, RestoreTest }) =>
  [formatTime(Time), Kind, formatBytes(Size), verificationText(RestoreTest), Node, DataSet && !Current && "other data than the current"].filter(Boolean).join(" · ");

/** @param {{ known: string[], location: string, onValue: (location: string) => void }} props */
function LocationField({ known, location, onValue }) {
  const [typed, setTyped] = useState(location);
  if (known.length > 0 || !may("administer")) {
    const all = [...new Set([...known, location])];
    return all.length > 1 && html`<${Field} label="Location"><${Select} value=${location} onValue=${onValue} options=${all.map((it) => [it, it])} /><//>`;
  }
  // Only a complete location is listed, since a part of a bucket's name is the name of another bucket.
  return html`
    <${Field} label="Location" hint="A directory on the node, or s3://BUCKET/PREFIX. Press Enter to list it.">
      <${TextInput} placeholder="/mnt/backup" value=${typed} onValue=${setTyped} onChange=${(/** @type {Event} */ event) => onValue(valueOf(event).trim())} />
    <//>`;
}

/** @param {{ details: VolumeDetailsResponse, copy: ApiVolume, values: RestoreValues, update: (changes: Partial<RestoreValues>) => void }} props */
function RestoreForm({ details, copy, values: { node, location, source, passphrase, skipsSnapshot }, update }) {
  const resource = useResource(location ? apiPath`/x/v1/volumes/${copy.Name}/backups` : null, { location, node }, { intervalMs: 0 });
  /** @type {ListedBackup[]} */
  const backups = resource.data?.Backups ?? [], [newest] = backups;
  /** @param {Partial<RestoreValues>} changes */
  const choose = (changes) => update({ source: "", skipsSnapshot: false, ...changes });
  // With several data sets, the newest backup may be one of an empty volume, or of another replica.
  const isUnambiguous = newest && backups.every((it) => it.DataSet === newest.DataSet) && (newest.Current || details.Copies.length === 1);
  useEffect(() => { if (!source && isUnambiguous) choose({ source: newest.Path }); }, [newest]);
  const chosen = backups.find((it) => it.Path === source);
  const options = [
    ["", "Choose a backup"],
    ...backups.map((it) => [it.Path, backupLabel(it)]),
    ...details.Snapshots.filter((it) => it.Node === node).map((it) => [it.Name, `Snapshot ${it.Name}`]),
  ];
  if (!options.some(([value]) => value === source)) options.push([source, source]);
  return html`
    ${isOnLostNode(copy) && html`
      <${Field} label="Restore on" hint=${`The volume's node ${copy.Hostname} is ${copy.State}.`}>
        <${Select} value=${node} onValue=${(/** @type {string} */ it) => choose({ node: it })} options=${readyNodes().map((it) => [it.ID, it.Name])} />
      <//>`}
    <${LocationField} known=${backupLocations(details)} location=${location} onValue=${(/** @type {string} */ it) => choose({ location: it })} />
    <${Field} label="Backup"><${Select} required value=${source} onValue=${(/** @type {string} */ it) => choose({ source: it })} options=${options} /><//>
    ${location && html`<${Loaded} resource=${resource}>${(/** @type {VolumeBackupList} */ list) => !newest && html`<${NoBackups} list=${list} />`}<//>`}
    ${chosen?.DataSet && !chosen.Current && html`
      <${Notice} tone="warning">This backup is of another replica, or of data that was replaced since. It was made on <bdi>${chosen.Node}</bdi>.<//>`}
    ${chosen && html`<${PassphraseField} hint=${passphraseHint(copy)} value=${passphrase} onValue=${(/** @type {string} */ it) => update({ passphrase: it })} />`}
    ${chosen?.Kind === "dump" && html`
      <${Checkbox} checked=${!skipsSnapshot} onValue=${(/** @type {boolean} */ it) => update({ skipsSnapshot: !it })}>Keep the present data in a snapshot<//>`}`;
}

/** @param {{ list: VolumeBackupList }} props */
export const NoBackups = ({ list }) => html`<p class="muted"><bdi>${list.ListedBy}</bdi> has found no backup in <code>${list.Location}</code>.</p>`;

/** @param {{ volume: string, plan: VolumeRestorePlan, skipsSnapshot: boolean }} props */
function RestorePlan({ volume, plan: { Kind, Node, Services, HasPreviousData, PreviousNode }, skipsSnapshot }) {
  const node = html`<bdi>${Node}</bdi>`, services = Services.length > 0 && html`<${Names} names=${Services} />`;
  const effect = Kind === "dump"
    ? html`
      <p>The databases in the dump replace those on ${node}. They will lack all later changes.</p>
      ${services && html`<p>${services} will keep running. Clients may have to reconnect.</p>`}`
    : html`
      <p>${HasPreviousData ? html`All files of the volume on ${node} are replaced` : html`The volume is created on ${node}`}. It will lack all later changes.</p>
      ${services && html`<p>${services} will restart on ${node} with the restored data.</p>`}`;
  return html`
    ${effect}
    ${skipsSnapshot
      ? html`<p><strong>The present data is not kept. You cannot go back.</strong></p>`
      : HasPreviousData && html`
        <p>What ${node} has now is kept as the snapshot <code>${volume}-before-TIME</code>.${!PreviousNode && " Restore that to go back."}</p>`}
    ${PreviousNode && html`<p>The data on <bdi>${PreviousNode}</bdi> is not deleted, but no service will use it.</p>`}`;
}

/**
 * @param {VolumeDetailsResponse} details
 * @param {ApiVolume} copy
 * @param {Pick<RestoreValues, "location"> & Partial<RestoreValues>} initial
 * @returns {Action<RestoreValues>}
 */
export function restoreAction(details, copy, initial) {
  const volume = copy.Name, firstNode = (isOnLostNode(copy) && readyNodes()[0]?.ID) || copy.Node;
  return {
    title: `Restore ${volume}`,
    confirmLabel: "Restore",
    isDestructive: true,
    confirmName: volume,
    values: { node: firstNode, source: "", passphrase: "", skipsSnapshot: false, ...initial },
    isComplete: ({ source }) => source !== "",
    form: (values, update) => html`<${RestoreForm} details=${details} copy=${copy} values=${values} update=${update} />`,
    command: ({ node, source, passphrase, skipsSnapshot }) => command(
      "volume", "restore", `${nodeReference(node)}/${volume}`, "--from", source || "BACKUP", ...passphraseFlags(passphrase), ...(skipsSnapshot ? ["--no-snapshot"] : [])),
    plan: async ({ node, source, skipsSnapshot }) => {
      if (!source) return html`<p class="muted">No backup is chosen yet.</p>`;
      const plan = await get(apiPath`/x/v1/volumes/${volume}/restore-plan`, { node, file: source });
      return html`<${RestorePlan} volume=${volume} plan=${plan} skipsSnapshot=${skipsSnapshot} />`;
    },
    run: ({ node, source, passphrase, skipsSnapshot }, showProgress) =>
      runOperation({ volume, route: "restore", query: { node, file: source, "no-snapshot": skipsSnapshot }, passphrase }, showProgress),
  };
}

/**
 * @param {ApiVolume} copy
 * @param {ListedBackup} backup
 * @returns {Action<{ passphrase: string }>}
 */
export function downloadAction(copy, backup) {
  const volume = copy.Name, fileName = backup.Name.replace(/\.zst$/, ""), isLost = isOnLostNode(copy);
  /** @param {string} ticket */
  const save = (ticket) => Object.assign(document.createElement("a"), { href: apiPath`/x/v1/volumes/${volume}/download/${ticket}`, download: fileName }).click();
  return {
    title: `Download a backup of ${volume}`,
    confirmLabel: "Download",
    values: { passphrase: "" },
    form: ({ passphrase }, update) => html`
      <p>You get the ${backup.Kind === "dump" ? "dump" : "tar archive"} of ${formatTime(backup.Time)}, neither compressed nor encrypted.</p>
      <${PassphraseField} hint=${passphraseHint(copy)} value=${passphrase} onValue=${(/** @type {string} */ it) => update({ passphrase: it })} />`,
    command: ({ passphrase }) =>
      `${command("volume", "restore", isLost ? volume : copyReference(copy), "--from", backup.Path, ...passphraseFlags(passphrase), "--stdout")} > ${fileName}`,
    run: ({ passphrase }, showProgress) =>
      runOperation({ volume, route: "download", query: { node: isLost ? null : copy.Node, file: backup.Path }, passphrase }, showProgress, save),
  };
}

/**
 * @param {ApiVolume} copy
 * @param {ListedBackup} backup
 * @returns {Action<{ passphrase: string }>}
 */
export const verifyAction = (copy, backup) => ({
  title: `Verify a backup of ${copy.Name}`,
  confirmLabel: "Verify",
  values: { passphrase: "" },
  form: ({ passphrase }, update) => html`
    <p>${backup.Kind === "dump"
      ? `The dump of ${formatTime(backup.Time)} is restored into a throwaway server on ${copy.Hostname}. The live data stays as it is.`
      : `The backup of ${formatTime(backup.Time)} is read back, and its checksums are verified.`}</p>
    <${PassphraseField} hint=${passphraseHint(copy)} value=${passphrase} onValue=${(/** @type {string} */ it) => update({ passphrase: it })} />`,
  command: ({ passphrase }) => command("volume", "verify", copyReference(copy), "--from", backup.Path, ...passphraseFlags(passphrase)),
  run: ({ passphrase }, showProgress) =>
    runOperation({ volume: copy.Name, route: "verify", query: { node: copy.Node, file: backup.Path }, passphrase }, showProgress),
});
