// The overview: what needs attention, then the cluster's figures, its services and tasks, and the recent deployments.

import { ConnectionGraph } from "../../components/connection-graph.js";
import { Card, Columns, EmptyState, Page } from "../../components/layout.js";
import { ServiceLink } from "../../components/links.js";
import { RecentDeploys } from "../../components/recent-deploys.js";
import { TaskMap } from "../../components/task-map.js";
import { CommandLine, Message } from "../../components/text.js";
import { findByName, useCluster, useConnection } from "../../lib/cluster.js";
import { html } from "../../lib/html.js";
import { account, may } from "../../lib/session.js";
import { NewStackButton, StacksCard } from "../stack/list.js";
import { KeyFigures } from "./figures.js";
import { Precautions } from "./precautions.js";
import { Problems } from "./problems.js";

function FirstSteps() {
  if (!may("deploy-all") && !account.value?.DeployableStacks?.length) {
    return html`<${Card}><${EmptyState} icon="service" title="No services to show">Services that your account may see will appear here.<//><//>`;
  }
  return html`
    <${Columns}>
      <${Card} title="Deploy your first stack">
        <p class="muted"><a href="#/new-stack">Paste a Compose file or name a repository</a>, or run this command in the file's folder.</p>
        <${CommandLine} command="swarm stack deploy shop" />
      <//>
      ${may("administer") && html`
        <${Card} title="Add machines">
          <p class="muted">This command installs and joins them over SSH. With three managers, the cluster survives the loss of one.</p>
          <${CommandLine} command="swarm node add --manager ssh://root@host-2 ssh://root@host-3" />
        <//>`}
    <//>`;
}

function Hints() {
  const hints = useConnection().status?.Cluster?.Hints ?? [], { services } = useCluster();
  return hints.length > 0 && html`
    <${Card} title="Hints">
      ${hints.map(({ Service: subject, Text: text }) => html`
        <p>${findByName(services, subject) ? html`<${ServiceLink} name=${subject} />` : html`<strong>${subject}</strong>`}: <${Message} text=${text} /></p>`)}
    <//>`;
}

export default function OverviewPage() {
  const hasServices = useCluster().services.size > 0;
  return html`
    <${Page} title="Overview" actions=${html`<${NewStackButton} />`}>
      <${Problems} />
      ${!hasServices && html`<${FirstSteps} />`}
      <${KeyFigures} />
      <${Precautions} />
      <${StacksCard} />
      ${hasServices && html`<${Card} title="Services and their connections"><${ConnectionGraph} /><//>`}
      <${Columns} hasAside>
        <${Card} title="Tasks by node"><${TaskMap} /><//>
        <div class="stacked"><${Card} title="Recent deploys"><${RecentDeploys} /><//><${Hints} /></div>
      <//>
    <//>`;
}
