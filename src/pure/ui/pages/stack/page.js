// The page of one stack, with its tabs.

import { ActionButton } from "../../components/action.js";
import { Card, EmptyState, Loaded, Loading, Notice, Page, Tabs } from "../../components/layout.js";
import { LogViewer } from "../../components/logs/viewer.js";
import { Message, RelativeTime } from "../../components/text.js";
import { apiPath } from "../../lib/api.js";
import { sortedByName, useCluster } from "../../lib/cluster.js";
import { html, useMemo } from "../../lib/html.js";
import { isPending, useResource } from "../../lib/resource.js";
import { href } from "../../lib/router.js";
import { mayDeployStack } from "../../lib/session.js";
import { stopAction } from "./actions.js";
import { deployAddress } from "./deploy-summary.js";
import { DeployDetails } from "./deploy.js";
import { DomainsTab } from "./domains.js";
import { FileTab } from "./file.js";
import { useGitSource } from "./git.js";
import { StackActions } from "./header.js";
import { StackHealth } from "./health.js";
import { HistoryTable } from "./history.js";
import { MaintenanceNotices } from "./maintenance.js";
import { ServicesTab } from "./services.js";
import { SettingsTab } from "./settings.js";
import { Sites, sitesOf, useRouteList } from "./sites.js";
import { VariablesTab } from "./variables-tab.js";

/** @import { PageProps } from "../../types.js" */
/** @import { DeploySummary, StackHistoryResponse } from "../../api-types.js" */

/** @type {[string, string][]} */
const PARENTS = [["Stacks", "#/stacks"]];

/**
 * Says that the stack's latest deploy is running or has not succeeded.
 * @param {{ stack: string, deploy: DeploySummary }} props
 */
function LatestDeployNotice({ stack, deploy }) {
  const link = html`<a href=${deployAddress(stack, deploy.Number)}>Show the deploy</a>`;
  if (deploy.Outcome === "running") {
    const stop = mayDeployStack(stack) && ["dashboard", "rollback"].includes(deploy.Source.Kind)
      && html`<${ActionButton} action=${() => stopAction(stack, deploy)}>Stop<//>`;
    return html`
      <${Notice} tone="busy" title=${`Deploy #${deploy.Number} is running`} actions=${html`${link}${stop}`}>
        ${deploy.Author} started it <${RelativeTime} time=${deploy.StartedAt} />.
      <//>`;
  }
  /** @type {Partial<Record<DeploySummary["Outcome"], string>>} */
  const endings = { failed: "has failed", "rolled-back": "was rolled back", interrupted: "was interrupted" };
  return endings[deploy.Outcome] && html`
    <${Notice} tone="warning" title=${`The latest deploy, #${deploy.Number}, ${endings[deploy.Outcome]}`} actions=${link}>
      ${mayDeployStack(stack) && html`<${Message} text=${deploy.Reason} />`}
    <//>`;
}

/** @param {PageProps} props */
export default function StackPage({ path: [stack = "", tab = "", number] }) {
  const all = useCluster().services, git = useGitSource(stack), source = git.data;
  const services = useMemo(() => sortedByName([...all.values()].filter((service) => service.Stack === stack)), [all, stack]);
  const updates = services.map((service) => `${service.Update} ${service.Wanted}`).join() + source?.State;
  const history = useResource(apiPath`/x/v1/stacks/${stack}/history`, {}, { refreshOn: updates });
  const routes = useRouteList(updates);
  if ([git, history, routes].some(isPending)) return html`<${Page} title=${stack} parents=${PARENTS}><${Loading} /><//>`;
  const paused = routes.data?.Paused.filter((it) => it.Stack === stack) ?? [];
  /** @type {DeploySummary | undefined} */
  const latest = history.data?.Deploys.at(-1);
  const mayDeploy = mayDeployStack(stack), sites = sitesOf(routes.data?.Routes ?? [], services);
  const isOnGitCard = source && latest?.Source.Kind === "git" && ["", "file"].includes(tab);
  if (services.length === 0 && !latest && !source) {
    const missing = () => html`
      <${Card}>
        <${EmptyState} icon="stack" title="There is no such stack">
          It may have been removed. ${mayDeploy && html`<a href=${href(["new-stack"], { name: stack })}>Create it</a>`}
        <//>
      <//>`;
    return html`<${Page} title=${stack} parents=${PARENTS}><${Loaded} resource=${history}>${missing}<//><//>`;
  }
  /** @param {StackHistoryResponse} data */
  const withHistory = (data) => {
    if (tab === "file") return html`<${FileTab} stack=${stack} history=${data} source=${source} />`;
    return number ? html`<${DeployDetails} key=${number} stack=${stack} history=${data} number=${Number(number)} />`
      : html`<${Card}><${HistoryTable} stack=${stack} deploys=${data.Deploys} /><//>`;
  };
  return html`
    <${Page} title=${stack} parents=${PARENTS} status=${html`<${StackHealth} stack=${stack} />`}
      subtitle=${sites.length > 0 && html`<${Sites} sites=${sites} />`}
      actions=${html`<${StackActions} stack=${stack} services=${services} history=${history.data} source=${source}
        sites=${sites} paused=${paused} />`}>
      <${Tabs} base=${["stacks", stack]} current=${tab} tabs=${[["", "Services"], ["logs", "Logs"], ["variables", "Variables"], ["domains", "Domains"], mayDeploy && ["file", "File"], ["history", "History"], ["settings", "Settings"]]} />
      <${MaintenanceNotices} paused=${paused} />
      ${latest && !["logs", "history"].includes(tab) && !isOnGitCard && html`<${LatestDeployNotice} stack=${stack} deploy=${latest} />`}
      ${tab === "logs" ? html`<${LogViewer} stack=${stack} />`
        : tab === "variables" ? html`<${VariablesTab} key=${stack} stack=${stack} services=${services} latest=${latest} />`
        : tab === "domains" ? html`<${DomainsTab} stack=${stack} services=${services} />`
        : tab === "settings" ? html`<${SettingsTab} stack=${stack} source=${source} />`
        : ["file", "history"].includes(tab) ? html`<${Loaded} resource=${history}>${withHistory}<//>`
          : html`<${ServicesTab} stack=${stack} services=${services} source=${source} />`}
    <//>`;
}
