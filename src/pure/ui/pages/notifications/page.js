// `#/notifications`: who is told of what, and whether the last message has arrived.

import { ActionButton } from "../../components/action.js";
import { Card, EmptyState, Facts, Loaded, Page } from "../../components/layout.js";
import { StackLink } from "../../components/links.js";
import { Badge } from "../../components/status.js";
import { Table } from "../../components/table.js";
import { RelativeTime } from "../../components/text.js";
import { useConnection } from "../../lib/cluster.js";
import { formatDuration } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useResource } from "../../lib/resource.js";
import { denial } from "../../lib/session.js";
import { addNotificationAction, changeNotificationAction, conditionsOf, receiverName, removeNotificationAction, testNotificationAction } from "./actions.js";

/** @import { Column } from "../../components/table.js" */
/** @import { AlertDelivery, AlertSettings, AlertStatusResponse } from "../../api-types.js" */

const MAX_LISTED_INCIDENTS = 3;

/** @param {AlertStatusResponse} alert */
const hasAddress = ({ Settings }) => Boolean(Settings.Webhook || Settings.Heartbeat);

/** @param {AlertSettings} settings */
function subjectOf(settings) {
  const { Stack: stack, Node: node, Service: service } = settings, conditions = conditionsOf(settings).join(" or ");
  if (!conditions) return html`Every problem and failed deploy of ${stack ? html`the stack <${StackLink} name=${stack} />` : "the cluster"}`;
  const where = service ? `in ${service}` : node ? `on ${node}` : settings.Unhealthy ? "anywhere" : "on any node";
  return `${conditions} for ${formatDuration((settings.For ?? 0) / 1e6)} ${where}`;
}

/** @param {{ delivery: AlertDelivery | null, isRepeated?: boolean }} props The time of a repeated or failed delivery is that of the first one. */
function Delivery({ delivery, isRepeated }) {
  if (!delivery) return html`<span class="muted">None sent yet</span>`;
  const { At: time, Error: error } = delivery;
  return html`
    <${Badge} tone=${error ? "warning" : "good"}>${error ? "not delivered" : "delivered"}<//>
    <span class="muted">${error || isRepeated ? " starting " : " "}<${RelativeTime} time=${time} /></span>
    ${error && html`<div>${error}</div>`}`;
}

/** @param {AlertStatusResponse} alert */
const buttonsOf = (alert) => html`
  ${hasAddress(alert) && html`<${ActionButton} label="Test ${alert.Name}" action=${() => testNotificationAction(alert.Settings)}>Test<//>`}
  <${ActionButton} label="Change ${alert.Name}" action=${() => changeNotificationAction(alert.Settings)}>Change<//>
  ${!alert.IsBuiltIn && html`<${ActionButton} kind="danger" label="Remove ${alert.Name}" action=${() => removeNotificationAction(alert.Settings)}>Remove<//>`}`;

/** @param {{ alert: AlertStatusResponse }} props */
function NotificationCard({ alert }) {
  const { Settings: settings, Incidents: incidents } = alert, omitted = incidents.length - MAX_LISTED_INCIDENTS;
  return html`
    <${Card} title=${html`<bdi class="notification-name">${alert.Name}</bdi>`} actions=${buttonsOf(alert)}>
      <${Facts} items=${[
        ["Sends to", settings.Webhook && receiverName(settings.Webhook)],
        ["Reports", settings.Webhook && subjectOf(settings)],
        ["Last message", settings.Webhook && html`<${Delivery} delivery=${alert.Message} />`],
        ["Heartbeats", settings.Heartbeat && html`<${Delivery} delivery=${alert.Heartbeat} isRepeated />`],
        ["Not resolved yet", incidents.slice(0, MAX_LISTED_INCIDENTS).join("; ") + (omitted > 0 ? `; and ${omitted} more` : "")],
      ]} />
    <//>`;
}

/** @type {Column<AlertStatusResponse>[]} */
const THRESHOLD_COLUMNS = [
  { label: "Name", cell: (alert) => html`<bdi class="notification-name">${alert.Name}</bdi>` },
  { label: "Condition", cell: (alert) => subjectOf(alert.Settings) },
  { label: "Actions", hidesLabel: true, cell: (alert) => html`<div class="row">${buttonsOf(alert)}</div>` },
];

/** @param {AlertStatusResponse[]} alerts */
function listOf(alerts) {
  const sending = alerts.filter(hasAddress), others = alerts.filter((alert) => !hasAddress(alert));
  return html`
    ${sending.map((alert) => html`<${NotificationCard} key=${alert.Name} alert=${alert} />`)}
    ${sending.length === 0 && html`
      <${Card}><${EmptyState} icon="notification" title="Nobody is told of failures yet">Add the address of a chat or a mailbox.<//><//>`}
    ${others.length > 0 && html`
      <${Card} title="Thresholds">
        <p class="muted">These raise an alarm, which notifications report like any other problem.</p>
        <${Table} label="Thresholds" columns=${THRESHOLD_COLUMNS} rows=${others} rowKey=${(/** @type {AlertStatusResponse} */ alert) => alert.Name} />
      <//>`}`;
}

export default function NotificationsPage() {
  const refusal = denial("administer");
  const alerts = useResource(refusal ? null : "/x/v1/alerts", {}, { refreshOn: useConnection().status?.Verdict });
  return html`
    <${Page} title="Notifications" subtitle="A message when a site goes down or a deploy, backup or cron job fails, and another when that is over."
      actions=${html`<${ActionButton} kind="primary" action=${addNotificationAction} disabledReason=${refusal}>Add notification<//>`}>
      ${refusal ? html`
        <${Card}>
          <${EmptyState} icon="access" title="Only admins manage notifications">
            Messages carry log lines out of the cluster. Ask an admin to add a notification for your stack.
          <//>
        <//>` : html`<${Loaded} resource=${alerts}>${listOf}<//>`}
    <//>`;
}
