// The action that backs up a volume on demand.

import { Field, Select, TextInput } from "../../components/form.js";
import { command } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { address, setQuery } from "../../lib/router.js";
import { may } from "../../lib/session.js";
import { copyReference } from "./copies.js";
import { PassphraseField, passphraseFlags, runOperation } from "./operations.js";

/** @import { Action } from "../../components/action.js" */
/** @import { ApiVolume, VolumeDetailsResponse } from "../../api-types.js" */

/**
 * Returns the locations that a volume's labels and its stack name for backups, the default one first.
 * @param {VolumeDetailsResponse} details
 */
export const backupLocations = ({ LabelledBackupLocation: labelled, StackBackupLocations: ofStack }) => [...new Set([...(labelled ? [labelled] : []), ...ofStack])];

/**
 * @param {VolumeDetailsResponse} details
 * @param {ApiVolume} copy
 * @param {string} initialLocation
 * @returns {Action<{ location: string, passphrase: string, repeated: string }>}
 */
export function backUpAction(details, copy, initialLocation) {
  // Without a location in the request, the backup also takes its dump command, hooks and credentials from the labels.
  /** @param {string} location */
  const explicit = (location) => (location === details.LabelledBackupLocation ? null : location);
  /** @param {string} location */
  const hint = (location) => (explicit(location) === null
    ? "The volume's labels also give the kind of backup and the credentials. No older backup is removed."
    : `A directory on ${copy.Hostname}, ideally mounted from another machine, or s3://BUCKET/PREFIX. The files are backed up.`);
  return {
    title: `Back up ${copy.Name}`,
    confirmLabel: "Back up",
    values: { location: initialLocation, passphrase: "", repeated: "" },
    form: ({ location, passphrase, repeated }, update) => {
      /** @param {string} it */
      const onValue = (it) => update({ location: it });
      const needsPassphrase = details.BackupNeedsPassphrase && explicit(location) === null;
      return html`
        <p>The service keeps running. For a backup of files, its containers are paused while the last changes are read.</p>
        <${Field} label="Destination" hint=${hint(location)}>
          ${may("administer")
            ? html`<${TextInput} required placeholder="/mnt/backup" value=${location} onValue=${onValue} />`
            : html`<${Select} value=${location} onValue=${onValue} options=${backupLocations(details).map((it) => [it, it])} />`}
        <//>
        <${PassphraseField} required=${needsPassphrase} value=${passphrase} onValue=${(/** @type {string} */ it) => update({ passphrase: it })}
          hint=${`${needsPassphrase ? "The volume's labels ask for encryption" : "Optional, to encrypt the backup"}. It is not stored, and a restore needs it.`} />
        ${passphrase && html`<${PassphraseField} label="Repeat it" required value=${repeated} onValue=${(/** @type {string} */ it) => update({ repeated: it })} />`}`;
    },
    command: ({ location, passphrase }) =>
      command("volume", "backup", copyReference(copy), ...(explicit(location) === null ? [] : ["--to", location || "PLACE"]), ...passphraseFlags(passphrase)),
    run: async ({ location, passphrase, repeated }, showProgress) => {
      if (passphrase && passphrase !== repeated) throw new Error("The two passphrases differ. Type them again.");
      const outcome = await runOperation({ volume: copy.Name, route: "backup", query: { node: copy.Node, directory: explicit(location) }, passphrase }, showProgress);
      if (address.value.path[1] === copy.Name) setQuery({ location: location === backupLocations(details)[0] ? "" : location });
      return outcome;
    },
  };
}
