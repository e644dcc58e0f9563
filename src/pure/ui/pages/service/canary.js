// A service beside its canary: their shares of the clients, their requests and errors, and the decision between them.

import { ActionButton } from "../../components/action.js";
import { Field, valueOf } from "../../components/form.js";
import { Card } from "../../components/layout.js";
import { ServiceLink } from "../../components/links.js";
import { Badge } from "../../components/status.js";
import { Table } from "../../components/table.js";
import { findByName, useCluster } from "../../lib/cluster.js";
import { command, formatDuration, formatPercent, shortImage } from "../../lib/format.js";
import { serviceTone } from "../../lib/health.js";
import { html } from "../../lib/html.js";
import { serviceDenial } from "../../lib/session.js";
import { plannedAction, wholeNumber } from "./planned-action.js";
import { taskCounts } from "../../lib/service-summary.js";

/** @import { Column } from "../../components/table.js" */
/** @import { Service } from "../../types.js" */
/** @import { ListedRoute, ServiceCanaryRow, ServiceDetailResponse } from "../../api-types.js" */
/** @typedef {{ service: Service, percent: number, requests: number, errors: number, totalMs: number }} VersionRow */

/** @type {Column<VersionRow>[]} */
const COLUMNS = [
  {
    label: "Version",
    cell: ({ service }) => html`
      <${ServiceLink} name=${service.Name}>${service.CanaryOf ? "Canary" : "Current"}<//>
      <div><code title=${service.Image}>${shortImage(service.Image)}</code></div>`,
  },
  { label: "Tasks", cell: ({ service }) => html`<${Badge} tone=${serviceTone(service)}>${taskCounts(service)}<//>` },
  { label: "Share", isNumeric: true, cell: (row) => `${row.percent} %` },
  { label: "Requests", isNumeric: true, cell: (row) => row.requests.toLocaleString("en") },
  {
    label: "5xx errors", isNumeric: true,
    cell: ({ errors, requests }) => (errors > 0 ? html`<span class="bad toned">${errors.toLocaleString("en")} (${formatPercent(errors, requests)})</span>` : 0),
  },
  { label: "Mean latency", isNumeric: true, isSecondary: true, cell: (row) => (row.requests > 0 ? formatDuration(row.totalMs / row.requests) : "–") },
];

/**
 * Adds up the last minute's requests to a service over all routes.
 * @param {Service} service
 * @param {number} percent
 * @param {ListedRoute[]} routes
 * @returns {VersionRow}
 */
function versionRow(service, percent, routes) {
  const row = { service, percent, requests: 0, errors: 0, totalMs: 0 };
  for (const { LastMinute: traffic } of routes.flatMap((route) => route.Services).filter((backend) => backend.Name === service.Name)) {
    row.requests += traffic.Requests;
    row.errors += traffic.Statuses[4];
    row.totalMs += (traffic.Requests * traffic.MeanMicroseconds) / 1000;
  }
  return row;
}

/** @param {{ detail: ServiceDetailResponse, canary: ServiceCanaryRow, denial: string | null }} props */
function CanaryActions({ detail, canary, denial }) {
  const name = detail.Name;
  /** @param {string} step */
  const canaryCommand = (step) => command("service", "update", "--canary", step, name);
  const share = () => plannedAction(detail, {
    title: `Change the share of ${canary.Name}`, confirmLabel: "Change share", done: "The canary's share is changed.",
    values: { percent: String(canary.Percent) },
    form: ({ percent }, update) => html`
      <${Field} label="Percentage of clients">
        <input type="number" min="1" max="99" required value=${percent} onInput=${(/** @type {Event} */ event) => update({ percent: valueOf(event) })} />
      <//>`,
    request: ({ percent }) => ({ Kind: "set-canary-share", Percent: wholeNumber(percent, "percentage") }),
    command: ({ percent }) => canaryCommand(`${percent}%`),
  });
  const promote = () => plannedAction(detail, {
    title: `Promote ${canary.Name}`, confirmLabel: "Promote", isWide: true, done: `${name} is being updated to its canary's version.`,
    request: () => ({ Kind: "promote-canary" }), command: () => canaryCommand("done"),
  });
  const abort = () => plannedAction(detail, {
    title: `Remove ${canary.Name}`, confirmLabel: "Remove canary", isDestructive: true, done: `${canary.Name} is removed.`,
    request: () => ({ Kind: "abort-canary" }), command: () => canaryCommand("back"),
  });
  if (canary.Promoted) return html`<${ActionButton} disabledReason=${denial} action=${abort}>Remove canary<//>`;
  return html`
    <${ActionButton} disabledReason=${denial} action=${share}>Change share<//>
    <${ActionButton} disabledReason=${denial} action=${abort} kind="danger">Abort<//>
    <${ActionButton} disabledReason=${denial} action=${promote} kind="primary">Promote<//>`;
}

/** @param {{ service: Service, detail: ServiceDetailResponse, canary: ServiceCanaryRow, routes: ListedRoute[] }} props */
export function CanaryCard({ service, detail, canary, routes }) {
  const canaryService = findByName(useCluster().services, canary.Name);
  if (!canaryService) return null;
  const ownPercent = Math.max(0, detail.Canaries.reduce((rest, other) => rest - other.Percent, 100));
  const rows = [versionRow(service, ownPercent, routes), versionRow(canaryService, canary.Percent, routes)];
  return html`
    <${Card} title="Canary" actions=${canary.Managed && html`<${CanaryActions} denial=${serviceDenial(service)} detail=${detail} canary=${canary} />`}>
      <p class="muted">
        ${canary.Promoted && `${service.Name} has the canary's version now. `}
        ${!canary.Managed && `${canary.Name} is declared as a service of its own: to end it, remove it there. `}
        Requests are those of the last minute.
      </p>
      <${Table} label="Versions" columns=${COLUMNS} rows=${rows} rowKey=${(/** @type {VersionRow} */ row) => row.service.ID} />
    <//>`;
}
