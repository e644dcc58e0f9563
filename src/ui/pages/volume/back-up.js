// The action that backs up a volume on demand.

import { Field, valueOf } from "../../components/form.js";
import { Notice } from "../../components/layout.js";
import { Message } from "../../components/text.js";
import { ApiError, apiPath, postWithProgress, withQuery } from "../../lib/api.js";
import { command, formatBytes } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { address, setQuery } from "../../lib/router.js";
import { may } from "../../lib/session.js";
import { copyReference } from "./copies.js";

/** @import { Action } from "../../components/action.js" */
/** @import { ApiVolume, VolumeDetailsResponse, VolumeProgressEvent } from "../../api-types.js" */

const OUTCOME_UNKNOWN = "The connection to the manager was lost during the backup. The list of backups shows whether it was written.";

/**
 * Returns the locations that a volume's labels and its stack name for backups, the default one first.
 * @param {VolumeDetailsResponse} details
 */
export const backupLocations = ({ LabelledBackupLocation: labelled, StackBackupLocations: ofStack }) => [...new Set([...(labelled ? [labelled] : []), ...ofStack])];

/**
 * @param {VolumeDetailsResponse} details
 * @param {ApiVolume} copy
 * @param {string} initialLocation
 * @returns {Action<{ location: string }>}
 */
export function backUpAction(details, copy, initialLocation) {
  // Without a location in the request, the backup also takes its dump command, hooks and credentials from the labels.
  /** @param {string} location */
  const explicit = (location) => (location === details.LabelledBackupLocation ? null : location);
  /** @param {string} location */
  const hint = (location) => (explicit(location) === null
    ? "The volume's labels also give the kind of backup and the credentials. No older backup is removed."
    : `A directory on ${copy.Hostname}, ideally mounted from another machine, or s3://BUCKET/PREFIX. The files are backed up, unencrypted.`);
  return {
    title: `Back up ${copy.Name}`,
    confirmLabel: "Back up",
    values: { location: initialLocation },
    form: ({ location }, update) => {
      /** @param {Event} event */
      const onInput = (event) => update({ location: valueOf(event) });
      return html`
        <p>The service keeps running. For a backup of files, its containers are paused while the last changes are read.</p>
        <${Field} label="Destination" hint=${hint(location)}>
          ${may("administer")
            ? html`<input required placeholder="/mnt/backup" autocomplete="off" spellcheck=${false} value=${location} onInput=${onInput} />`
            : html`<select value=${location} onChange=${onInput}>${backupLocations(details).map((it) => html`<option value=${it}>${it}</option>`)}</select>`}
        <//>`;
    },
    command: ({ location }) => command("volume", "backup", copyReference(copy), ...(explicit(location) === null ? [] : ["--to", location || "PLACE"])),
    run: async ({ location }, showProgress) => {
      /** @type {VolumeProgressEvent[]} */
      const steps = [];
      const warnings = () => steps.map((step) => step.Message && html`<${Notice} tone="warning"><${Message} text=${step.Message} /><//>`);
      const path = withQuery(apiPath`/x/v1/volumes/${copy.Name}/backup`, { node: copy.Node, directory: explicit(location) });
      try {
        await postWithProgress(path, undefined, (step) => {
          steps.push(step);
          showProgress(html`${warnings()}<label class="stacked">Reading the volume, then writing and verifying the backup…<progress class="busy"></progress></label>`);
        });
      } catch (error) {
        throw error instanceof ApiError ? error : new Error(OUTCOME_UNKNOWN);
      } finally {
        showProgress(null);
      }
      const last = steps.at(-1), stored = steps.find((step) => step.Step === "stored");
      if (last?.Step !== "done" || !stored) throw new Error(last?.Error ?? OUTCOME_UNKNOWN);
      if (address.value.path[1] === copy.Name) setQuery({ location: location === backupLocations(details)[0] ? "" : location });
      return html`${warnings()}<${Notice} tone="good" title=${`${formatBytes(stored.Bytes ?? 0)} written and verified`}><code>${stored.File}</code><//>`;
    },
  };
}
