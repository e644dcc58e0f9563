// The list of stacks, with the troubled ones first.

import { FilterInput, useFilter } from "../../components/form.js";
import { Card, EmptyState, Page } from "../../components/layout.js";
import { StackLink } from "../../components/links.js";
import { Table } from "../../components/table.js";
import { RelativeTime } from "../../components/text.js";
import { useCluster } from "../../lib/cluster.js";
import { compareNames } from "../../lib/format.js";
import { isTroubled, toneRank } from "../../lib/health.js";
import { html, useMemo } from "../../lib/html.js";
import { useResource } from "../../lib/resource.js";
import { mayDeployAnyStack } from "../../lib/session.js";
import { Outcome, deployAddress } from "./deploy-summary.js";
import { GitState } from "./git.js";
import { StackHealth, stackTone } from "./health.js";
import { Sites, sitesOf, useRoutes } from "./sites.js";

/** @import { Column } from "../../components/table.js" */
/** @import { Service } from "../../types.js" */
/** @import { ApiGitSource, RecentDeploy } from "../../api-types.js" */

/** @typedef {{ name: string, services: Service[], deploy?: RecentDeploy, source?: ApiGitSource }} StackRow */

const MAX_SITES = 2;
const MAX_OVERVIEW_STACKS = 10;

/**
 * @param {Iterable<Service>} services
 * @param {RecentDeploy[]} deploys
 * @param {ApiGitSource[]} sources
 */
function stackRows(services, deploys, sources) {
  /** @type {Map<string, StackRow>} */
  const rows = new Map();
  /** @param {string} name */
  const rowOf = (name) => {
    const row = rows.get(name) ?? { name, services: [] };
    rows.set(name, row);
    return row;
  };
  for (const service of services) if (service.Stack) rowOf(service.Stack).services.push(service);
  for (const source of sources) rowOf(source.Stack).source = source;
  for (const deploy of deploys) rowOf(deploy.Stack).deploy = deploy;
  /** @param {StackRow} row */
  const rank = (row) => (isTroubled(stackTone(row.name)) ? 0 : 1);
  return [...rows.values()].sort((a, b) => rank(a) - rank(b) || compareNames(a.name, b.name));
}

/** @param {StackRow} row */
const lastDeploy = ({ name, deploy }) => deploy && html`
  <span class="row">
    <a href=${deployAddress(name, deploy.Number)} aria-label=${`Deploy ${deploy.Number} of ${name}`}>#${deploy.Number}</a>
    <span class="muted"><${RelativeTime} time=${deploy.StartedAt} />${deploy.Author && ` by ${deploy.Author}`}</span>
    ${!["succeeded", "unknown"].includes(deploy.Outcome) && html`<${Outcome} deploy=${deploy} isLatest />`}
  </span>`;

/** Returns the rows and columns of the table of stacks. */
function useStackTable() {
  const { services } = useCluster(), routes = useRoutes();
  const deploys = useResource("/x/v1/deploys", { latest: true }).data, sources = useResource("/x/v1/git-sources").data;
  const rows = useMemo(() => stackRows(services.values(), deploys?.Deploys ?? [], sources?.Sources ?? []), [services, deploys, sources]);
  /** @type {(Column<StackRow> | false)[]} */
  const columns = [
    { label: "Stack", cell: (row) => html`<${StackLink} name=${row.name} />`, sortBy: (row) => row.name },
    { label: "Health", cell: (row) => html`<${StackHealth} stack=${row.name} />`, sortBy: (row) => toneRank(stackTone(row.name)) },
    { label: "Services", cell: (row) => row.services.length, sortBy: (row) => row.services.length, isNumeric: true, isSecondary: true },
    { label: "Sites", cell: (row) => html`<${Sites} sites=${sitesOf(routes, row.services)} limit=${MAX_SITES} />`, isSecondary: true },
    { label: "Last deploy", cell: lastDeploy, sortBy: (row) => Date.parse(row.deploy?.StartedAt ?? "") || 0 },
    rows.some((row) => row.source) && { label: "Git", cell: (row) => row.source && html`<${GitState} source=${row.source} />`, isSecondary: true },
  ];
  return { rows, columns };
}

/** The first stacks, for the overview. */
export function StacksCard() {
  const { rows, columns } = useStackTable();
  return rows.length > 0 && html`
    <${Card} title="Stacks" actions=${rows.length > MAX_OVERVIEW_STACKS && html`<a href="#/stacks">All ${rows.length} stacks</a>`}>
      <${Table} label="Stacks" columns=${columns} rows=${rows.slice(0, MAX_OVERVIEW_STACKS)} rowKey=${(/** @type {StackRow} */ row) => row.name} />
    <//>`;
}

export const NewStackButton = () => html`<a class="button primary" href="#/new-stack">New stack</a>`;

export default function StackListPage() {
  const { rows, columns } = useStackTable(), matches = useFilter();
  const actions = html`
    ${rows.length > 0 && html`<${FilterInput} label="Filter stacks" />`}
    <${NewStackButton} />`;
  return html`
    <${Page} title="Stacks" actions=${actions}>
      <${Card}>
        ${rows.length === 0 ? html`
          <${EmptyState} icon="stack" title="No stacks yet">
            A stack is the services of a Compose file or of Kubernetes manifests, which are deployed together.
            ${mayDeployAnyStack() && html`<p><a href="#/new-stack">Paste a file, or name a repository</a></p>`}
          <//>` : html`
          <${Table} label="Stacks" columns=${columns} rows=${rows.filter((row) => matches(row.name))} rowKey=${(/** @type {StackRow} */ row) => row.name} />`}
      <//>
    <//>`;
}
