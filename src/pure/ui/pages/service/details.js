// How a service is reached, and the objects that it uses.

import { Card, Facts } from "../../components/layout.js";
import { ConfigLink, SecretLink, ServiceLink, StackLink, VolumeLink } from "../../components/links.js";
import { StatusDot } from "../../components/status.js";
import { ExternalLink, Message, RelativeTime } from "../../components/text.js";
import { findByName, useCluster } from "../../lib/cluster.js";
import { capitalize, plural } from "../../lib/format.js";
import { serviceTone } from "../../lib/health.js";
import { html } from "../../lib/html.js";

/** @import { Children, Service } from "../../types.js" */
/** @import { ListedRoute, ServiceAutoscaling, ServiceDetailResponse, ServiceMountRow } from "../../api-types.js" */

/** The number of entries after which a list is collapsed. */
const VISIBLE_ENTRIES = 6;

/**
 * Renders one item on each line; nothing if there are none.
 * @template Item
 * @param {Item[]} items
 * @param {(item: Item) => Children} render
 */
function lines(items, render) {
  const entries = items.map((item) => html`<div>${render(item)}</div>`), more = entries.slice(VISIBLE_ENTRIES);
  return items.length > 0 && html`${entries.slice(0, VISIBLE_ENTRIES)}${more.length > 0 && html`<details><summary>${more.length} more</summary>${more}</details>`}`;
}

/** @param {{ name: string }} props */
function RelatedService({ name }) {
  const service = findByName(useCluster().services, name);
  return service ? html`<span class="row"><${StatusDot} tone=${serviceTone(service)} /><${ServiceLink} name=${name} /></span>` : name;
}

/** @param {{ mount: ServiceMountRow }} props */
function Mount({ mount }) {
  const volumes = lines(Object.entries(mount.Volumes), ([name, nodes]) => html`
    <${VolumeLink} name=${name} />${nodes.length > 0 && html` <span class="muted">on ${nodes.length > 2 ? plural(nodes.length, "node") : nodes.join(" and ")}</span>`}`);
  return html`
    ${volumes || html`<div>${mount.Source} <span class="muted">${mount.Kind === "cluster" && mount.Source.includes("/") ? "image" : mount.Kind}</span></div>`}
    <div class="muted">at <code>${mount.Target}</code>${mount.ReadOnly && ", read-only"}</div>`;
}

/** @param {{ autoscaling: ServiceAutoscaling }} props */
function AutoscalingCard({ autoscaling: { Policy: policy, Message: message, ChangedAt: changedAt } }) {
  const items = [
    ["Replicas", `${policy.Min} to ${policy.Max}`],
    ["CPU target", policy.CPU && `${policy.CPU} %`],
    ["Memory target", policy.Memory && `${policy.Memory} %`],
    ["Request target", policy.Requests && `${policy.Requests}/s for each task`],
    ["Schedules", policy.Schedules?.length],
    ["Last change", message && html`<${Message} text=${capitalize(message)} />${changedAt && html`, <${RelativeTime} time=${changedAt} />`}`],
  ];
  return html`<${Card} title="Autoscaling"><${Facts} items=${items} /><//>`;
}

/** @param {{ service: Service, detail: ServiceDetailResponse, routes: ListedRoute[] }} props */
export function Details({ service, detail, routes }) {
  const updatedAt = detail.Rollout?.CompletedAt;
  const items = [
    ["Stack", service.Stack && html`<${StackLink} name=${service.Stack} />`],
    ["Depends on", lines(service.DependsOn ?? [], (name) => html`<${RelatedService} name=${name} />`)],
    ["Needed by", lines(detail.Dependents, (name) => html`<${RelatedService} name=${name} />`)],
    ["Mounts", lines(detail.Mounts, (mount) => html`<${Mount} mount=${mount} />`)],
    ["Secrets", lines(detail.Secrets, (name) => html`<${SecretLink} name=${name} />`)],
    ["Configs", lines(detail.Configs, (name) => html`<${ConfigLink} name=${name} />`)],
    ["Created", html`<${RelativeTime} time=${detail.CreatedAt} />`],
    ["Rolled out", updatedAt && html`<${RelativeTime} time=${updatedAt} />`],
  ];
  const network = [
    ["Routes", lines([...new Set(routes.flatMap((route) => route.Addresses))], (address) => html`<${ExternalLink} url=${address} />`)],
    ["Ports", lines(detail.Ports, (port) => html`
      ${port.PublishedPort || "any"} → ${port.TargetPort}/${port.Protocol}${port.PublishMode === "host" && html` <span class="muted">on its own nodes</span>`}`)],
    ["DNS name", html`<code>${service.Name}</code>`],
    ["Networks", lines(service.Networks, (name) => name)],
    ["Policy", lines(detail.NetworkRules, (rule) => html`<code>${rule}</code>`)],
  ];
  return html`
    <div class="stacked">
      <${Card} title="Network"><${Facts} items=${network} /><//>
      ${detail.Autoscaling && html`<${AutoscalingCard} autoscaling=${detail.Autoscaling} />`}
      <${Card} title="Details"><${Facts} items=${items} /><//>
    </div>`;
}
