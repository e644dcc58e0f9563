// The one notice about missing notifications and backups. A browser remembers which of the two an account has dismissed.

import { ActionButton } from "../../components/action.js";
import { ServiceLink, VolumeLink } from "../../components/links.js";
import { useConnection } from "../../lib/cluster.js";
import { html, useState } from "../../lib/html.js";
import { href } from "../../lib/router.js";
import { account } from "../../lib/session.js";
import { addNotificationAction } from "../notifications/actions.js";

/** @import { AbbreviatedNames, HealthSummary } from "../../api-types.js" */

const DISMISSED_SECONDS = 400 * 24 * 3600;

/**
 * Unlike local storage, a cookie applies to all ports, and `swarm dashboard` has another one each time.
 * @param {string} topic
 */
const dismissalCookie = (topic) => `swarm-dismissed-${topic}-${encodeURIComponent(account.value?.Name ?? "")}=true`;

/**
 * @param {AbbreviatedNames} names
 * @param {typeof VolumeLink} link
 */
const linksTo = ({ First: first, Count: count }, link) => html`
  ${first.map((name, index) => html`${index > 0 && ", "}<${link} name=${name} />`)}${count > first.length && ` and ${count - first.length} more`}`;

/** @param {HealthSummary} status */
const missingPrecautions = ({ WithoutAlert: services, WithoutBackup: volumes, Cluster: counts }) => [
  {
    topic: "notifications", count: services.Count,
    text: html`Nobody would be told of a failure${services.Count !== counts?.Services.Total && html` of ${linksTo(services, ServiceLink)}`}.`,
    remedy: html`<${ActionButton} action=${addNotificationAction}>Add notification<//>`,
  },
  {
    topic: "backups", count: volumes.Count,
    text: html`No backup is scheduled for ${linksTo(volumes, VolumeLink)}.`,
    remedy: html`<a class="button" href=${href(["volumes", ...volumes.First.slice(0, 1)])}>Set up backups</a>`,
  },
].filter(({ count }) => count > 0);

export function Precautions() {
  const { status } = useConnection(), [, setDismissed] = useState("");
  const missing = (status ? missingPrecautions(status) : []).filter(({ topic }) => !document.cookie.split("; ").includes(dismissalCookie(topic)));
  /** @param {string} topic */
  const dismiss = (topic) => {
    document.cookie = `${dismissalCookie(topic)}; max-age=${DISMISSED_SECONDS}; samesite=strict`;
    setDismissed(topic);
    document.getElementById("content")?.focus({ preventScroll: true });
  };
  return missing.length > 0 && html`
    <section class="notice idle precautions" aria-label="Precautions">
      ${missing.map(({ topic, text, remedy }) => html`
        <div key=${topic} class="notice-header">
          <p>${text}</p>
          <div class="row">${remedy}<button type="button" class="quiet" aria-label="Dismiss the note on ${topic}" onClick=${() => dismiss(topic)}>Dismiss</button></div>
        </div>`)}
    </section>`;
}
