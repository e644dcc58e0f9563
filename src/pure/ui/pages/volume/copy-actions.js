// The actions on one copy of a volume: switching to it, giving it up, and removing it.

import { Notice } from "../../components/layout.js";
import { Message } from "../../components/text.js";
import { change } from "../../lib/api.js";
import { cluster } from "../../lib/cluster.js";
import { command, formatTime } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { copyReference } from "./copies.js";

/** @import { Action } from "../../components/action.js" */
/** @import { ApiVolume, VolumeDetachResponse } from "../../api-types.js" */

/**
 * @param {ApiVolume} copy
 * @returns {Action<object>}
 */
export const switchToCopyAction = (copy) => ({
  title: `Switch to the copy of ${copy.Name} on ${copy.Hostname}`,
  confirmLabel: "Switch",
  isDestructive: true,
  confirmName: copy.Name,
  form: () => html`
    <p>
      The services restart on <bdi>${copy.Hostname}</bdi> with this copy${copy.AsOf && `, without what was written after ${formatTime(copy.AsOf)}`}.
      The current copy is not deleted.
    </p>`,
  command: () => command("volume", "use", copyReference(copy)),
  run: async () => {
    await change("POST", "/x/v1/volumes/use", { Volume: copyReference(copy) });
    return `The services now use the copy on ${copy.Hostname}.`;
  },
});

/**
 * @param {ApiVolume} copy
 * @returns {Action<object>}
 */
export function detachAction(copy) {
  const reference = cluster.value.nodes.has(copy.Node) ? copyReference(copy) : `${copy.Hostname}/${copy.Name}`;
  return {
    title: `Detach ${copy.Name}`,
    confirmLabel: "Detach",
    isDestructive: true,
    confirmName: copy.Name,
    form: () => html`<p>The services start with an empty volume, into which you can then restore a dump. Nothing is deleted on <bdi>${copy.Hostname}</bdi>.</p>`,
    command: () => command("volume", "detach", reference),
    run: async () => {
      /** @type {VolumeDetachResponse} */
      const { Warnings: warnings = [] } = await change("POST", "/x/v1/volumes/detach", { Volume: reference });
      if (warnings.length === 0) return `${copy.Name} is detached.`;
      return html`<${Notice} tone="warning" title="Detached">${warnings.map((text) => html`<p><${Message} text=${text} /></p>`)}<//>`;
    },
  };
}

/**
 * @param {ApiVolume} copy
 * @param {() => void} [onRemoved]
 * @returns {Action<object>}
 */
export const removeCopyAction = (copy, onRemoved) => ({
  title: `Remove ${copy.Name} from ${copy.Hostname}`,
  confirmLabel: "Remove",
  isDestructive: true,
  confirmName: copy.Name,
  form: () => html`<p>Its data on <bdi>${copy.Hostname}</bdi> is deleted for good. Backups and copies on other nodes stay.</p>`,
  command: () => command("volume", "rm", copyReference(copy)),
  run: async () => {
    await change("POST", "/x/v1/volumes/remove", { Volume: copyReference(copy) });
    onRemoved?.();
    return `${copy.Name} is removed from ${copy.Hostname}.`;
  },
});
