// Adding, changing, testing and removing a notification, which the command line calls an alert.

import { Checkbox, Field, Select, TextInput } from "../../components/form.js";
import { Facts } from "../../components/layout.js";
import { apiPath, change, get } from "../../lib/api.js";
import { cluster } from "../../lib/cluster.js";
import { command, compareNames } from "../../lib/format.js";
import { html } from "../../lib/html.js";

/** @import { Action } from "../../components/action.js" */
/** @import { AlertDeliveries, AlertSettings, AlertStatusResponse } from "../../api-types.js" */

/** The start of the placeholder that stands for a stored address. Its format follows. */
const HIDDEN = "hidden:";
/** @type {Record<string, [name: string, example: string]>} */
const RECEIVERS = {
  slack: ["Slack", "https://hooks.slack.com/services/…"],
  discord: ["Discord", "https://discord.com/api/webhooks/…"],
  teams: ["Teams", "https://….api.powerplatform.com/…"],
  telegram: ["Telegram", "https://api.telegram.org/botTOKEN/sendMessage?chat_id=CHAT"],
  ntfy: ["ntfy", "https://ntfy.sh/TOPIC"],
  mail: ["Mail", "smtp://USER:PASSWORD@HOST?from=ADDRESS&to=ADDRESS"],
  json: ["Webhook", "https://example.com/alerts"],
};
/** @type {["CPU", "Memory", "Disk"]} */
const THRESHOLDS = ["CPU", "Memory", "Disk"];
/** @type {AlertSettings} */
const NO_SETTINGS = { Name: "", Webhook: "", Heartbeat: "", Stack: "", CPU: null, Memory: null, Disk: null, Unhealthy: false, Node: "", Service: "", For: null };

/** @param {string} placeholder */
export const receiverName = (placeholder) => RECEIVERS[placeholder.slice(HIDDEN.length)]?.[0] ?? "Webhook";

/** @param {AlertSettings} settings */
export const conditionsOf = (settings) =>
  [...THRESHOLDS.flatMap((name) => (settings[name] === null ? [] : `${name} above ${settings[name]} %`)), ...(settings.Unhealthy ? ["Unhealthy"] : [])];

/** @param {AlertSettings} settings */
function setCommand({ Name, Webhook, Heartbeat, Stack, CPU, Memory, Disk, Unhealthy, Node, Service, For }) {
  const [to, heartbeat] = [Webhook, Heartbeat].map((address) => (address.startsWith(HIDDEN) ? "URL" : address));
  const flags = { to, heartbeat, stack: Stack, cpu: CPU, memory: Memory, disk: Disk, node: Node, service: Service, for: For !== null && `${For / 1e9}s` };
  return command("alert", "set", Name || "NAME", Unhealthy && "--unhealthy", ...Object.entries(flags).flatMap(([flag, value]) => (value ? [`--${flag}`, value] : [])));
}

/** @param {{ label: string, keepLabel: string, hint: string, stored: string, value: string, isRequired?: boolean, onValue: (value: string) => void }} props */
const AddressField = ({ label, keepLabel, hint, stored, value, isRequired, onValue }) => html`
  ${stored && html`<${Checkbox} checked=${value === stored} onValue=${() => onValue(value === stored ? "" : stored)}>${keepLabel}<//>`}
  ${!(stored && value === stored) && html`
    <${Field} label=${label} hint=${hint}>
      <${TextInput} value=${value} required=${isRequired} inputmode="url" placeholder="https://…" onValue=${(/** @type {string} */ text) => onValue(text.trim())} />
    <//>`}`;

const AddressExamples = () => html`
  <details>
    <summary class="muted">Examples of addresses</summary>
    <${Facts} items=${[...Object.values(RECEIVERS), ["Own server", "ntfy+https://HOST/TOPIC"]].map(([name, example]) => [name, html`<code>${example}</code>`])} />
  </details>`;

/** @param {{ stored: AlertSettings, values: AlertSettings, update: (changes: Partial<AlertSettings>) => void }} props */
function SettingsForm({ stored, values, update }) {
  const hasCondition = conditionsOf(stored).length > 0;
  const stacks = [...new Set([stored.Stack, ...cluster.value.health.stacks.keys()])].filter(Boolean).sort(compareNames);
  /** @type {(name: keyof AlertSettings) => (value: string) => void} */
  const setter = (name) => (value) => update({ [name]: value });
  return html`
    ${THRESHOLDS.filter((name) => stored[name] !== null).map((name) => html`
      <${Field} label="${name} threshold in percent">
        <${TextInput} type="number" min="1" required value=${values[name] ?? ""} onValue=${(/** @type {string} */ text) => update({ [name]: text ? Number(text) : null })} />
      <//>`)}
    <${AddressField} label=${hasCondition ? "Address (optional)" : "Address"} keepLabel="Keep the stored address (${receiverName(stored.Webhook)})"
      hint="Of Slack, Discord, Teams, Telegram, ntfy, a mail server or a program. It is never shown again."
      stored=${stored.Webhook} value=${values.Webhook} isRequired=${!hasCondition && (!values.Heartbeat || values.Stack !== "")} onValue=${setter("Webhook")} />
    ${!values.Webhook.startsWith(HIDDEN) && html`<${AddressExamples} />`}
    ${!stored.Name && html`<${Field} label="Name"><${TextInput} required value=${values.Name} onValue=${setter("Name")} /><//>`}
    ${!hasCondition && html`
      <${Field} label="Reports on" hint="Services and nodes that are down, and failed deploys, backups and cron jobs. Messages can contain log lines.">
        <${Select} value=${values.Stack} onValue=${setter("Stack")} options=${[["", "The whole cluster"], ...stacks.map((name) => [name, `The stack ${name}`])]} />
      <//>
      <${AddressField} label="Heartbeat URL (optional)" keepLabel="Keep the stored heartbeat URL"
        hint="Requested every minute, so that an outside monitor can tell you when the whole cluster is down."
        stored=${stored.Heartbeat} value=${values.Heartbeat} onValue=${setter("Heartbeat")} />`}`;
}

/** @param {AlertSettings} settings */
const save = (settings) => change("POST", "/x/v1/alerts", settings);

/** @returns {Action<AlertSettings>} */
export const addNotificationAction = () => ({
  title: "Add a notification", confirmLabel: "Add", values: { ...NO_SETTINGS, Name: "team" }, command: setCommand,
  form: (values, update) => html`<${SettingsForm} stored=${NO_SETTINGS} values=${values} update=${update} />`,
  run: async (values) => {
    /** @type {AlertStatusResponse[]} */
    const known = await get("/x/v1/alerts");
    // Nobody could look up the address that this would replace.
    if (known.some((alert) => alert.Name === values.Name)) throw new Error(`The name ${values.Name} is taken. Choose another one.`);
    await save(values);
    location.hash = "#/notifications";
    return `The notification ${values.Name} was added. Test it to see that messages arrive.`;
  },
});

/**
 * @param {AlertSettings} stored
 * @returns {Action<AlertSettings>}
 */
export const changeNotificationAction = (stored) => ({
  title: `Change ${stored.Name}`, confirmLabel: "Save", values: stored, command: setCommand,
  form: (values, update) => html`<${SettingsForm} stored=${stored} values=${values} update=${update} />`,
  run: (values) => save(values).then(() => `The notification ${stored.Name} was changed.`),
});

/**
 * @param {AlertSettings} settings
 * @returns {Action<{}>}
 */
export const testNotificationAction = ({ Name: name, Webhook, Heartbeat }) => ({
  title: `Test ${name}`, confirmLabel: "Send", command: () => command("alert", "test", name),
  form: () => html`<p>This sends ${[Webhook && "a test message", Heartbeat && "a heartbeat"].filter(Boolean).join(" and ")} now.</p>`,
  run: async () => {
    /** @type {AlertDeliveries} */
    const tested = await change("POST", apiPath`/x/v1/alerts/${name}/test`);
    const text = Object.entries({ "test message": tested.Message, heartbeat: tested.Heartbeat })
      .flatMap(([what, delivery]) => (delivery ? `The ${what} was ${delivery.Error ? `not delivered: ${delivery.Error}` : "delivered"}.` : [])).join(" ");
    if (tested.Message?.Error || tested.Heartbeat?.Error) throw new Error(`${text} Repair the receiver, or change the address.`);
    return text;
  },
});

/**
 * @param {AlertSettings} settings
 * @returns {Action<{}>}
 */
export const removeNotificationAction = ({ Name: name }) => ({
  title: `Remove ${name}`, confirmLabel: "Remove", isDestructive: true, command: () => command("alert", "rm", name),
  form: () => html`<p>Its settings and addresses are deleted, and nothing is sent to them any more.</p>`,
  run: () => change("DELETE", apiPath`/x/v1/alerts/${name}`).then(() => `The notification ${name} was removed.`),
});
