// The page of a service: its heading with the actions, and its tabs.

import { ServiceCharts } from "../../components/charts/panels.js";
import { Card, EmptyState, Loaded, Loading, Page, Tabs } from "../../components/layout.js";
import { ServiceLink } from "../../components/links.js";
import { LogViewer } from "../../components/logs/viewer.js";
import { Badge } from "../../components/status.js";
import { apiPath } from "../../lib/api.js";
import { findByName, useCluster } from "../../lib/cluster.js";
import { shortImage } from "../../lib/format.js";
import { serviceHealth } from "../../lib/health.js";
import { html, useRef } from "../../lib/html.js";
import { isPending, useResource } from "../../lib/resource.js";
import { href } from "../../lib/router.js";
import { mayOnService, serviceDenial } from "../../lib/session.js";
import { ActionButtons } from "./actions.js";
import { Configuration } from "./configuration.js";
import { Overview } from "./overview.js";
import { Runs } from "./runs.js";
import { ServiceTerminal } from "./terminal.js";
import { kindOf, taskCounts } from "../../lib/service-summary.js";

/** @import { Resource } from "../../lib/resource.js" */
/** @import { PageProps, Service } from "../../types.js" */
/** @import { ServiceConfigurationResponse, ServiceDetailResponse } from "../../api-types.js" */

/** @param {PageProps} props */
export default function ServicePage({ path: [name, tab] }) {
  const service = findByName(useCluster().services, name);
  if (service) return html`<${ExistingService} key=${service.ID} service=${service} tab=${tab} />`;
  return html`
    <${Page} title=${name} parents=${[["Services", href(["services"])]]}>
      <${Card}>
        <${EmptyState} title="There is no such service" icon="service">
          It may have been removed, or your account may not see it. <a href=${href(["services"])}>Show all services</a>
        <//>
      <//>
    <//>`;
}

/** @param {{ service: Service, tab?: string }} props */
function ExistingService({ service, tab }) {
  const mayDeploy = mayOnService(service, "deploy"), hasTasks = service.Mode !== "external";
  /** @type {Resource<ServiceDetailResponse>} */
  const resource = useResource(apiPath`/x/v1/services/${service.ID}`, {}, { refreshOn: service });
  const detail = resource.data;
  /** @type {Resource<ServiceConfigurationResponse>} */
  const configuration = useResource(mayDeploy || tab === "configuration" ? apiPath`/x/v1/services/${service.ID}/configuration` : null, {},
    { refreshOn: detail?.Version, intervalMs: 30000 });
  const { Tone: tone, Label: label } = serviceHealth(service);
  const parents = [["Services", href(["services"])], ...(service.Stack ? [[service.Stack, href(["stacks", service.Stack])]] : [])];
  const counts = taskCounts(service);
  const subtitle = html`
    ${kindOf(service)}${service.CanaryOf && html` of <${ServiceLink} name=${service.CanaryOf} />`}
    ${counts && ` · ${counts}${service.Completed ? "" : hasTasks ? " running" : " healthy"}`}
    ${hasTasks && html` · <code title=${service.Image}>${shortImage(service.Image)}</code>`}`;
  const tabs = [
    ["", "Overview"], (service.Schedule || detail?.Cron) && ["runs", "Runs"], hasTasks && ["logs", "Logs"], hasTasks && ["metrics", "Metrics"],
    hasTasks && ["terminal", "Terminal"], ["configuration", "Configuration"],
  ];
  // The terminal stays mounted, so that its session survives a look at the other tabs.
  const hasShownTerminal = useRef(false);
  hasShownTerminal.current ||= tab === "terminal";
  if (isPending(resource) || (mayDeploy && isPending(configuration))) {
    return html`<${Page} title=${service.Name} parents=${parents}><${Loading} /><//>`;
  }
  const content = () => {
    switch (tab) {
      case "logs": return html`<${LogViewer} service=${service.ID} />`;
      case "metrics": return html`<${ServiceCharts} service=${service.ID} />`;
      case "terminal": return !detail && html`<${Loaded} resource=${resource} />`;
      case "configuration":
        return html`<${Loaded} resource=${configuration}>${(/** @type {ServiceConfigurationResponse} */ data) => html`<${Configuration} name=${service.Name} configuration=${data} />`}<//>`;
      default:
        return html`<${Loaded} resource=${resource}>${(/** @type {ServiceDetailResponse} */ data) => html`<${tab === "runs" ? Runs : Overview} service=${service} detail=${data} />`}<//>`;
    }
  };
  return html`
    <${Page} title=${service.Name} parents=${parents} subtitle=${subtitle} status=${html`<${Badge} tone=${tone}>${label}<//>`}
      actions=${detail && html`<${ActionButtons} denial=${serviceDenial(service)} detail=${detail} configuration=${configuration.data} />`}>
      <${Tabs} base=${["services", service.Name]} current=${tab} tabs=${tabs} />
      ${content()}
      ${detail && hasShownTerminal.current && html`<div key="terminal" hidden=${tab !== "terminal"}><${ServiceTerminal} detail=${detail} /></div>`}
    <//>`;
}
