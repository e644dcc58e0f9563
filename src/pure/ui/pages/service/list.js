// The list of services, with the troubled ones first.

import { FilterCheckbox, FilterInput, FilterSelect, useFilter } from "../../components/form.js";
import { Card, EmptyState, Page } from "../../components/layout.js";
import { ServiceLink, StackLink } from "../../components/links.js";
import { Badge } from "../../components/status.js";
import { Table } from "../../components/table.js";
import { Message } from "../../components/text.js";
import { sortedByName, useCluster } from "../../lib/cluster.js";
import { compareNames, plural, shortImage } from "../../lib/format.js";
import { isTroubled, problemText, serviceHealth, toneRank } from "../../lib/health.js";
import { html, useMemo } from "../../lib/html.js";
import { useQueryParameter } from "../../lib/router.js";
import { kindOf, taskCounts } from "../../lib/service-summary.js";

/** @import { Column } from "../../components/table.js" */
/** @import { Service, Tone } from "../../types.js" */
/** @typedef {{ service: Service, tone: Tone, label: string, problem: string }} ServiceRow */

/** @type {Column<ServiceRow>[]} */
const COLUMNS = [
  {
    label: "Service", sortBy: (row) => row.service.Name,
    cell: ({ service, problem }) => html`
      <${ServiceLink} name=${service.Name} /> ${kindOf(service) !== "replicated" && html`<${Badge}>${kindOf(service)}<//>`}
      ${problem && html`<div class="muted service-problem"><${Message} text=${problem} /></div>`}`,
  },
  { label: "State", sortBy: (row) => toneRank(row.tone), cell: (row) => html`<${Badge} tone=${row.tone}>${row.label}<//>` },
  { label: "Tasks", isNumeric: true, sortBy: (row) => row.service.Running, cell: (row) => taskCounts(row.service) },
  {
    label: "Stack", isSecondary: true, sortBy: (row) => row.service.Stack ?? "",
    cell: ({ service }) => service.Stack && html`<${StackLink} name=${service.Stack} />`,
  },
  { label: "Image", isSecondary: true, sortBy: (row) => row.service.Image, cell: (row) => html`<code>${shortImage(row.service.Image)}</code>` },
  { label: "Ports", isSecondary: true, cell: (row) => row.service.Ports.join(", ") },
];

/**
 * Returns the rows of services that are sorted by name, with the troubled ones moved to the top.
 * @param {Service[]} services
 * @returns {ServiceRow[]}
 */
function rowsOf(services) {
  const rows = services.map((service) => {
    const health = serviceHealth(service);
    return { service, problem: problemText(health), tone: health.Tone, label: health.Label };
  });
  /** @param {ServiceRow} row */
  const rank = (row) => toneRank(isTroubled(row.tone) ? row.tone : "good");
  return rows.sort((a, b) => rank(a) - rank(b));
}

export default function ServiceList() {
  const { services } = useCluster();
  const matches = useFilter();
  const [stack] = useQueryParameter("stack"), [onlyTroubled] = useQueryParameter("troubled");
  const sorted = useMemo(() => sortedByName(services.values()), [services]);
  const rows = useMemo(() => rowsOf(sorted), [sorted]);
  const stacks = useMemo(() => [...new Set([stack, ...sorted.map((service) => service.Stack ?? "")])].filter(Boolean).sort(compareNames), [sorted, stack]);
  if (rows.length === 0) {
    return html`
      <${Page} title="Services"><${Card}>
        <${EmptyState} title="No services yet" icon="service" command="swarm service create --name web --publish 8080:80 nginx">
          A service keeps containers of one image running. Deploy a stack, or create a single service:
        <//>
      <//><//>`;
  }
  const troubled = rows.filter((row) => isTroubled(row.tone)).length;
  const selected = rows.filter(({ service }) => (!stack || service.Stack === stack) && matches(service.Name, service.Image, kindOf(service)));
  const empty = html`<${EmptyState} title=${selected.length > 0 ? "No troubled services" : "No service matches"} icon=${selected.length > 0 ? "check" : "search"} />`;
  return html`
    <${Page} title="Services" subtitle=${`${plural(rows.length, "service")}${troubled > 0 ? `, ${troubled} troubled` : ""}`}>
      <div class="row">
        <${FilterInput} label="Filter by name or image" />
        ${stacks.length > 0 && html`<${FilterSelect} label="Stack" parameter="stack" options=${[["", "All stacks"], ...stacks.map((name) => [name, name])]} />`}
        <${FilterCheckbox} label="Only troubled" parameter="troubled" />
      </div>
      <${Card}>
        <${Table} label="Services" columns=${COLUMNS} rowKey=${(/** @type {ServiceRow} */ row) => row.service.ID} empty=${empty}
          rows=${onlyTroubled ? selected.filter((row) => isTroubled(row.tone)) : selected} />
      <//>
    <//>`;
}
