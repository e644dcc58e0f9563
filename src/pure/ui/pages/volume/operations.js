// Long-running operations on a volume. The manager runs them without the page, which only reads their records.

import { Field, TextInput } from "../../components/form.js";
import { Card, Notice } from "../../components/layout.js";
import { VolumeLink } from "../../components/links.js";
import { Progress } from "../../components/status.js";
import { Message, RelativeTime } from "../../components/text.js";
import { apiPath, get, send, sleep, withQuery } from "../../lib/api.js";
import { formatBytes, formatPercent, plural } from "../../lib/format.js";
import { html, useEffect, useRef, useState } from "../../lib/html.js";
import { refreshResources, useResource } from "../../lib/resource.js";
import { Verification } from "./verification.js";

/** @import { Children, Query } from "../../types.js" */
/** @import { DetachedVolumeOperation, VolumeOperationKind, VolumeOperationPhase, VolumeOperationRecord } from "../../api-types.js" */

const DIALOG_POLL_MS = 500;
const PAGE_POLL_MS = 2000;
/** How long a dialog waits for a manager that no longer reports its operation. */
const MISSING_RECORD_TIMEOUT_MS = 20000;
const OUTCOME_UNKNOWN = "The manager that ran this is not responding or has restarted, so the outcome is unknown. Check the volume before you try again.";

/** @type {Record<VolumeOperationKind, (node: string) => [running: string, done: string, failed: string]>} */
const TITLES = {
  backup: () => ["Backing up", "Backed up", "The backup failed"],
  verify: () => ["Verifying a backup", "Backup verified", "The backup is not verified"],
  snapshot: () => ["Taking a snapshot", "Snapshot taken", "The snapshot failed"],
  restore: () => ["Restoring", "Restored", "The restore failed"],
  load: () => ["Loading a dump", "Dump loaded", "Loading the dump failed"],
  download: () => ["Downloading", "Downloaded", "The download failed"],
  move: (node) => [`Moving to ${node}`, `Moved to ${node}`, `The move to ${node} failed`],
  copy: (node) => [`Copying to ${node}`, `Copied to ${node}`, `The copy to ${node} failed`],
  unschedule: () => ["Stopping the standby copy", "The standby copy is no longer synced", "Stopping the standby copy failed"],
};

/** @type {Partial<Record<VolumeOperationPhase, string>>} */
const PHASES = {
  reading: "Reading the volume",
  verifying: "Testing the backup",
  copying: "Copying while the services run",
  finishing: "Copying the last changes",
  unpacking: "Unpacking the backup beside the volume",
  loading: "Loading the dump into the database",
  switching: "Restarting the services",
};

/** @param {VolumeOperationRecord} record */
function phaseText({ Kind, Phase, Bytes }) {
  if (Kind === "download") return Phase === "sending" ? `${formatBytes(Bytes)} sent` : "Verifying the backup";
  if (Phase === "reading" && Kind === "restore") return "Taking a snapshot of the present data";
  if (Phase === "reading" && Kind === "backup") return "Writing and verifying the backup";
  // A node reports a transfer's progress only after many megabytes.
  return PHASES[Phase] ?? (Kind === "move" || Kind === "copy" ? "Copying" : "Starting");
}

/** @param {{ record: VolumeOperationRecord }} props */
function OperationProgress({ record }) {
  const { Phase, Bytes, TotalBytes } = record, text = phaseText(record);
  return TotalBytes && (Phase === "copying" || Phase === "finishing")
    ? html`<p>${text}: ${formatPercent(Bytes, TotalBytes)} of ${formatBytes(TotalBytes)}</p><${Progress} label=${text} value=${Bytes} total=${TotalBytes} />`
    : html`<p>${text}…</p><progress class="busy" aria-label=${text}></progress>`;
}

/** @param {{ record: VolumeOperationRecord, isMissing?: boolean }} props `isMissing`: no manager reports the operation any more. */
function OperationNotice({ record, isMissing }) {
  const { Kind, Phase, Ended, Backup, PreviousData, Error: error } = record, hasFailed = Phase === "failed";
  const [running, done, failed] = TITLES[Kind](record.Destination ?? "another node");
  const origin = html`<span class="muted">${record.Account && html`<bdi>${record.Account}</bdi>, `}<${RelativeTime} time=${Ended ?? record.Started} /></span>`;
  return html`
    <${Notice} tone=${isMissing ? "warning" : hasFailed ? "bad" : Ended ? "good" : "busy"} title=${hasFailed ? failed : Ended ? done : running} actions=${origin}>
      ${Backup && html`<p><code class="muted">${Backup}</code></p>`}
      ${isMissing ? html`<p>${OUTCOME_UNKNOWN}</p>` : !Ended && html`<${OperationProgress} record=${record} />`}
      ${Phase === "done" && Kind === "backup" && html`<p>${formatBytes(record.Bytes)} written${Backup && html`; <${Verification} test=${record.RestoreTest} />`}</p>`}
      ${Phase === "done" && Kind === "verify" && html`<p><${Verification} test=${record.RestoreTest} /></p>`}
      ${Phase === "done" && Kind === "move" && html`<p>The previous copy is kept until you remove it.</p>`}
      ${error && html`<p>${!Ended && "Trying again after: "}<${Message} text=${error} /></p>`}
      ${hasFailed && !error && html`<p>Your role may not read the reason.</p>`}
      ${PreviousData && html`<p>The previous data is in the volume <${VolumeLink} name=${PreviousData} />.</p>`}
      ${record.Warnings.map((text) => html`<p><${Message} text=${text} /></p>`)}
    <//>`;
}

/**
 * The running operations on a volume, whoever has started them, and the outcomes of the recent ones.
 * @param {{ volume: string }} props
 */
export function VolumeOperations({ volume }) {
  /** @type {VolumeOperationRecord[]} */
  const records = useResource(apiPath`/x/v1/volumes/${volume}/operations`, {}, { intervalMs: PAGE_POLL_MS }).data ?? [];
  const running = records.filter((it) => !it.Ended);
  const [last, ...earlier] = records.filter((it) => it.Ended).sort((a, b) => Date.parse(b.Ended ?? "") - Date.parse(a.Ended ?? ""));
  const unfinished = useRef(/** @type {VolumeOperationRecord[]} */ ([]));
  const missing = unfinished.current.filter(({ Id }) => !records.some((it) => it.Id === Id));
  unfinished.current = [...missing, ...running];
  useEffect(() => { if (last) refreshResources(); }, [last?.Id]);
  const [showsEarlier, setShowsEarlier] = useState(false);
  if (records.length + missing.length === 0) return null;

  const failures = earlier.filter((it) => it.Phase === "failed").length;
  const toggle = earlier.length > 0 && html`
    <button type="button" class="quiet" aria-expanded=${showsEarlier} onClick=${() => setShowsEarlier(!showsEarlier)}>
      ${showsEarlier ? "Hide" : "Show"} ${earlier.length} earlier${failures > 0 && `, with ${plural(failures, "failure")}`}
    </button>`;
  const shown = [...unfinished.current, ...(last ? [last] : []), ...(showsEarlier ? earlier : [])];
  return html`
    <${Card} title="Operations" actions=${toggle}>
      ${shown.map((record) => html`<${OperationNotice} key=${record.Id} record=${record} isMissing=${missing.includes(record)} />`)}
    <//>`;
}

/**
 * Starts an operation and shows its progress in a dialog. Returns its outcome, or throws its error.
 * @param {{ volume: string, route: string, query: Query, passphrase?: string }} request
 * @param {(progress: Children) => void} showProgress
 * @param {(ticket: string) => void} [onReady] Called once, when a download can be read.
 */
export async function runOperation({ volume, route, query, passphrase }, showProgress, onReady) {
  const path = withQuery(apiPath`/x/v1/volumes/${volume}/${route}`, { ...query, detach: true });
  const headers = passphrase ? { "X-Swarm-Passphrase": btoa(String.fromCharCode(...new TextEncoder().encode(passphrase))) } : undefined;
  /** @type {DetachedVolumeOperation} */
  const started = await (await send("POST", path, undefined, undefined, headers)).json();
  let unusedTicket = started.Ticket;
  try {
    for (let seenAt = Date.now(); ; await sleep(DIALOG_POLL_MS)) {
      /** @type {VolumeOperationRecord[]} */
      const records = await get(apiPath`/x/v1/volumes/${volume}/operations`).catch(() => []);
      const record = records.find((it) => it.Id === started.Id);
      if (!record && Date.now() - seenAt > MISSING_RECORD_TIMEOUT_MS) throw new Error(OUTCOME_UNKNOWN);
      if (!record) continue;
      seenAt = Date.now();
      if (record.Phase === "failed") throw new Error(record.Error ?? "The operation has failed.");
      if (record.Ended) return html`<${OperationNotice} record=${record} />`;
      if (unusedTicket && record.Phase === "sending") {
        onReady?.(unusedTicket);
        unusedTicket = undefined;
      }
      const note = unusedTicket ? "Keep this tab open until the download begins." : "This goes on if you close the tab.";
      showProgress(html`<${OperationNotice} record=${record} /><p class="muted">${note}</p>`);
    }
  } finally {
    showProgress(null);
  }
}

/** @param {{ label?: string, hint?: string, required?: boolean, value: string, onValue: (value: string) => void }} props */
export const PassphraseField = ({ label = "Passphrase", hint, ...input }) => html`
  <${Field} label=${label} hint=${hint}><${TextInput} type="password" autocomplete="new-password" ...${input} /><//>`;

/**
 * Returns the flags with which a command gets a passphrase.
 * @param {string} passphrase
 */
export const passphraseFlags = (passphrase) => (passphrase ? ["--passphrase-file", "FILE"] : []);
