// Maintenance of a stack's sites: the reverse proxy answers with status 503, while the services keep running.

import { ActionButton } from "../../components/action.js";
import { Checkbox, Field, TextInput } from "../../components/form.js";
import { Notice } from "../../components/layout.js";
import { Message } from "../../components/text.js";
import { apiPath, change, messageOf } from "../../lib/api.js";
import { capitalize, command } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { stackDenial } from "../../lib/session.js";

/** @import { Action } from "../../components/action.js" */
/** @import { PausedHost } from "../../api-types.js" */

/** @param {string} text */
const addressesOf = (text) => text.split(/[\s,]+/).filter(Boolean);

/**
 * @param {string[]} hosts
 * @param {"pause" | "resume"} verb
 * @param {object} [body]
 */
async function changeHosts(hosts, verb, body) {
  const outcome = (/** @type {string[]} */ done) => `Maintenance has ${verb === "pause" ? "begun" : "ended"} for ${done.join(", ")}.`;
  const warnings = new Set();
  for (const [index, host] of hosts.entries()) {
    const response = await change("POST", apiPath`/x/v1/routes/${host}/${verb}`, body).catch((error) => {
      throw index === 0 ? error : new Error(`${outcome(hosts.slice(0, index))}\n${host}: ${messageOf(error)}`);
    });
    for (const warning of response.Warnings) warnings.add(warning);
  }
  return warnings.size === 0 ? outcome(hosts) : html`
    <${Notice} tone="warning" title=${outcome(hosts)}>${[...warnings].map((warning) => html`<p><${Message} text=${capitalize(warning)} /></p>`)}<//>`;
}

/**
 * @param {string} stack
 * @param {string[]} hosts The host names of the stack's routes.
 * @param {PausedHost[]} paused
 * @returns {Action<{ chosen: string[], allowed: string }>}
 */
export const maintenanceAction = (stack, hosts, paused) => ({
  title: `Maintenance of ${stack}`,
  confirmLabel: paused.length > 0 ? "Save" : "Start maintenance",
  isDestructive: true,
  values: {
    chosen: hosts.filter((host) => paused.length === 0 || paused.some((it) => it.Host === host && it.Allow.join() === paused[0]?.Allow.join())),
    allowed: paused[0]?.Allow.join(", ") ?? "",
  },
  form: ({ chosen, allowed }, update) => html`
    <p>Clients get the maintenance page, with status 503, until you end it. The services keep running, and can be deployed.</p>
    <div class="checkboxes" role="group" aria-label="Host names">
      ${hosts.map((host) => html`
        <${Checkbox} checked=${chosen.includes(host)} onValue=${() => update({ chosen: hosts.filter((it) => chosen.includes(it) !== (it === host)) })}>
          <span class="message">${host}</span>
        <//>`)}
      ${paused.length > 0 && html`<small class="muted">Names that you leave out stay as they are.</small>`}
    </div>
    <${Field} label="Allowed addresses" hint="Optional. Clients with these IP addresses or ranges still reach the site.">
      <${TextInput} value=${allowed} placeholder="203.0.113.7, 198.51.100.0/24" onValue=${(/** @type {string} */ text) => update({ allowed: text })} />
    <//>`,
  command: ({ chosen, allowed }) => (chosen.length > 0 ? chosen : ["HOST"])
    .map((host) => command("route", "pause", ...addressesOf(allowed).flatMap((address) => ["--allow", address]), host)).join(" &&\n"),
  run: async ({ chosen, allowed }) => {
    if (chosen.length === 0) throw new Error("Choose at least one host name.");
    return changeHosts(chosen, "pause", { Allow: addressesOf(allowed) });
  },
});

/** @type {(hosts: string[]) => Action<{}>} */
const endAction = (hosts) => ({
  title: "End the maintenance",
  confirmLabel: "End maintenance",
  form: () => html`<p class="message">All clients reach ${hosts.join(", ")} again.</p>`,
  command: () => hosts.map((host) => command("route", "resume", host)).join(" &&\n"),
  run: () => changeHosts(hosts, "resume"),
});

/**
 * One notice for each stack that has paused host names.
 * @param {{ paused: PausedHost[] }} props
 */
export const MaintenanceNotices = ({ paused }) => [...new Set(paused.map((it) => it.Stack))].map((stack) => {
  const own = paused.filter((it) => it.Stack === stack);
  const end = html`<${ActionButton} disabledReason=${stackDenial(stack)} action=${() => endAction(own.map((it) => it.Host))}>End maintenance<//>`;
  return html`
    <${Notice} key=${stack} tone="warning" title=${`${stack || "A site"} is in maintenance`} actions=${end}>
      ${own.map(({ Host: host, Allow: allow }) => html`
        <p>${host} shows the maintenance page to all clients${allow.length > 0 && ` except ${allow.join(", ")}`}.</p>`)}
    <//>`;
});
