// The routes of the reverse proxy, with their backends, traffic and certificates.

import { alarmTone } from "../../components/alarm.js";
import { formatLatency } from "../../components/charts/definitions.js";
import { FilterInput, useFilter } from "../../components/form.js";
import { Card, EmptyState, Loaded, Notice, Page, Stat } from "../../components/layout.js";
import { ServiceLink } from "../../components/links.js";
import { Badge, StatusDot } from "../../components/status.js";
import { Table } from "../../components/table.js";
import { ExternalLink, Message, RelativeTime } from "../../components/text.js";
import { replaceFlagAdvice } from "../../lib/flag-advice.js";
import { capitalize, command, formatNumber, plural } from "../../lib/format.js";
import { isTroubled, routeHealth } from "../../lib/health.js";
import { html } from "../../lib/html.js";
import { useResource } from "../../lib/resource.js";
import { href } from "../../lib/router.js";
import { DASHBOARD_SERVICE, shareOf, summarizeRoutes, urlOf } from "../../lib/route-summary.js";
import { MaintenanceNotices } from "../stack/maintenance.js";

/** @import { Column } from "../../components/table.js" */
/** @import { RouteSummary } from "../../lib/route-summary.js" */
/** @import { ListedRoute, RouteLabelProblem, RoutesResponse } from "../../api-types.js" */

const MAX_SHOWN_PROBLEMS = 20;

export default function RoutesPage() {
  const resource = useResource("/x/v1/routes");
  return html`
    <${Page} title="Routes" subtitle="What the reverse proxy serves on ports 80 and 443 of every node. Figures are for the last minute.">
      <${Loaded} resource=${resource}>${(/** @type {RoutesResponse} */ list) => html`<${Routes} list=${list} />`}<//>
    <//>`;
}

/** @param {{ list: RoutesResponse }} props */
function Routes({ list }) {
  const matches = useFilter(), summaries = summarizeRoutes(list.Routes);
  const rows = summaries.filter(({ route }) => matches(route.Name, ...route.Addresses, ...route.Services.map((backend) => backend.Name)));
  const problems = list.Notes.filter((note) => matches(note.Service, note.Text)).sort((a, b) => Number(b.DropsRoute) - Number(a.DropsRoute));
  return html`
    <${MaintenanceNotices} paused=${list.Paused} />
    ${problems.slice(0, MAX_SHOWN_PROBLEMS).map((note) => html`<${LabelProblem} note=${note} />`)}
    ${problems.length > MAX_SHOWN_PROBLEMS && html`
      <p class="muted">There are ${problems.length - MAX_SHOWN_PROBLEMS} more problems. Filter by a service to see them.</p>`}
    ${summaries.length === 0 ? html`
      <${Card}>
        <${EmptyState} icon="route" title="No service has a route" command=${command("service", "update", "--route-add", "shop.example.com", "SERVICE")}>
          A route gives a service a host name with a certificate. In a stack file, it is the label <code>swarm.route</code>.
        <//>
      <//>` : html`
      <${Figures} summaries=${summaries} />
      <div class="routes">
        <${Card} title=${plural(rows.length, "route")} actions=${html`<${FilterInput} label="Filter routes" />`}>
          <${Table} label="Routes" columns=${COLUMNS} rows=${rows} rowKey=${(/** @type {RouteSummary} */ row) => row.route.Name} />
        <//>
      </div>`}`;
}

/** @param {{ name: string }} props */
const BackendName = ({ name }) => (name === DASHBOARD_SERVICE ? "Dashboard" : html`<${ServiceLink} name=${name} />`);

/** @param {{ note: RouteLabelProblem }} props */
const LabelProblem = ({ note }) => html`
  <${Notice} tone=${note.DropsRoute ? "bad" : "warning"}
    title=${html`<${BackendName} name=${note.Service} />: ${note.DropsRoute ? "a route is not served" : "a route needs attention"}`}>
    <p><code>${note.Label}</code>: <${Message} text=${note.Text} /></p>
  <//>`;

/** @param {{ summaries: RouteSummary[] }} props */
function Figures({ summaries }) {
  const requests = summaries.reduce((sum, row) => sum + row.requests, 0), errors = summaries.reduce((sum, row) => sum + row.errors, 0);
  const troubled = summaries.filter((row) => isTroubled(row.tone));
  const certificates = summaries.flatMap(({ route }) => route.Certificate ?? []);
  const expiries = certificates.flatMap(({ Until }) => (Until ? Date.parse(Until) : []));
  return html`
    <div class="stats">
      <${Stat} label="Healthy routes" value="${summaries.filter((row) => row.tone === "good").length} of ${summaries.length}" tone=${troubled[0]?.tone} />
      <${Stat} label="Requests" value=${formatNumber(requests)} />
      <${Stat} label="Errors" value=${formatNumber(errors)} tone=${errors > 0 ? "warning" : undefined}>5xx and unanswered<//>
      <${Stat} label="Valid certificates" value="${expiries.length} of ${certificates.length}">
        ${expiries.length > 0 && html`the first expires <${RelativeTime} time=${Math.min(...expiries)} />`}
      <//>
    </div>`;
}

/** @param {RouteSummary} row */
const addressCell = ({ route, tone, label, requests, errors }) => html`
  <div class="route-address">
    <${StatusDot} tone=${tone} />
    <div>
      ${route.Addresses.map((address) => {
        const url = urlOf(route, address);
        return html`<div>${url ? html`<${ExternalLink} url=${url}>${address}<//>` : html`<code>${address}</code>`}</div>`;
      })}
      ${label && html`<small class="toned ${tone}">${capitalize(replaceFlagAdvice(routeHealth(route).Reason || label))}</small>`}
      ${!label && errors > 0 && html`<small class="toned warning">${errors.toLocaleString("en")} of ${plural(requests, "request")} failed.</small>`}
    </div>
  </div>`;

/** @param {ListedRoute} route */
const backendsCell = (route) => route.Services.map((backend) => {
  const share = shareOf(route, backend), noun = backend.Name === DASHBOARD_SERVICE ? "manager" : "task";
  return html`
    <div>
      <${BackendName} name=${backend.Name} /> <span class="muted">${plural(backend.Tasks, noun)}</span>
      ${share !== null && html` <${Badge}>${share} %<//>`}
    </div>`;
});

/** @param {RouteSummary} row */
const requestsCell = ({ route, requests }) => (route.Service === DASHBOARD_SERVICE ? formatNumber(requests)
  : html`<a href=${href(["services", route.Service, "metrics"])} title="Show the charts">${formatNumber(requests)}</a>`);

/** @param {ListedRoute} route */
function certificateCell(route) {
  const { Certificate: certificate, HTTPS } = route, alarm = routeHealth(route).Alarms.find((it) => it.Name === "certificate-missing");
  if (!certificate) return html`<span class="muted">${HTTPS ? "None needed" : "HTTP only"}</span>`;
  const { State, Until, Error: error, NextTry } = certificate;
  const [tone, label] = {
    valid: ["good", "Valid"],
    ordering: ["busy", Until ? "Renewing" : "Ordering"],
    failed: [alarm && alarmTone(alarm), Until ? "Renewal failed" : "Failed"],
    "not ordered": Until ? [undefined, "Not renewed"] : ["idle", "None"],
  }[/** @type {"valid" | "ordering" | "failed" | "not ordered"} */ (State)];
  const reason = error && html`<small class="muted"><${Message} text=${error} /></small>`;
  // A name for which no certificate is ordered, such as one in a private domain, is often intended.
  if (tone === "idle") return html`<details><summary class="muted">None</summary>${reason}</details>`;
  return html`
    <${Badge} tone=${tone}>${label}<//>
    ${Until && html` <span class="muted">expires <${RelativeTime} time=${Until} /></span>`}
    ${reason}
    ${NextTry && html`<small class="muted">Next attempt ${Date.parse(NextTry) > Date.now() ? html`<${RelativeTime} time=${NextTry} />` : "now"}.</small>`}`;
}

/** @type {Column<RouteSummary>[]} */
const COLUMNS = [
  { label: "Address", cell: addressCell, sortBy: ({ route }) => route.Addresses.join() },
  { label: "Backends", cell: ({ route }) => backendsCell(route), sortBy: ({ route }) => route.Service },
  { label: "Requests", isNumeric: true, isSecondary: true, cell: requestsCell, sortBy: (row) => row.requests },
  {
    label: "Errors", isNumeric: true, isSecondary: true, sortBy: (row) => row.errors,
    cell: ({ errors }) => html`<span class=${errors > 0 ? "toned bad" : "muted"}>${formatNumber(errors)}</span>`,
  },
  {
    label: "Latency (p95)", isNumeric: true, isSecondary: true, sortBy: (row) => row.slowestP95Seconds,
    cell: (row) => (row.slowestP95Seconds > 0 ? formatLatency(row.slowestP95Seconds) : html`<span class="muted">–</span>`),
  },
  { label: "Certificate", cell: ({ route }) => certificateCell(route), sortBy: ({ route }) => route.Certificate?.Until ?? "" },
];
