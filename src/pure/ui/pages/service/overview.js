// The first tab of a service: what is wrong, what is changing, its tasks, and what it uses.

import { Columns } from "../../components/layout.js";
import { html } from "../../lib/html.js";
import { useResource } from "../../lib/resource.js";
import { useQueryParameter } from "../../lib/router.js";
import { CanaryCard } from "./canary.js";
import { Crashes } from "./crashes.js";
import { Details } from "./details.js";
import { Placement } from "./placement.js";
import { Rollout } from "./rollout.js";
import { Schedule } from "./runs.js";
import { Instances, Tasks } from "./tasks.js";
import { Hints, Trouble } from "./trouble.js";

/** @import { Service } from "../../types.js" */
/** @import { ListedRoute, ServiceDetailResponse } from "../../api-types.js" */

/** @param {{ service: Service, detail: ServiceDetailResponse }} props */
export function Overview({ service, detail }) {
  /** @type {ListedRoute[]} */
  const allRoutes = useResource("/x/v1/routes").data?.Routes ?? [];
  const routes = allRoutes.filter((route) => route.Service === service.Name || route.Services.some((backend) => backend.Name === service.Name));
  const isWaiting = detail.Tasks.some((task) => task.Role === "unscheduled" && task.Error);
  const [showsPlacement] = useQueryParameter("placement");
  return html`
    <${Trouble} service=${service} detail=${detail} />
    <${Columns} hasAside>
      <div class="stacked">
        ${isWaiting && html`<${Placement} id=${detail.ID} />`}
        <${Rollout} service=${service} detail=${detail} />
        ${detail.Canaries.map((canary) => html`<${CanaryCard} key=${canary.Name} service=${service} detail=${detail} canary=${canary} routes=${routes} />`)}
        ${detail.Cron && html`<${Schedule} cron=${detail.Cron} />`}
        ${service.Mode === "external" ? html`<${Instances} detail=${detail} />` : html`<${Tasks} service=${service} detail=${detail} offersPlacement=${!isWaiting} />`}
        ${showsPlacement && !isWaiting && html`<${Placement} id=${detail.ID} />`}
        <${Crashes} detail=${detail} />
        <${Hints} hints=${detail.Condition.Hints} />
      </div>
      <${Details} service=${service} detail=${detail} routes=${routes} />
    <//>`;
}
