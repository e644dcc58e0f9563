// Links to the sites that the reverse proxy serves for a stack's services.

import { ExternalLink } from "../../components/text.js";
import { html } from "../../lib/html.js";
import { useResource } from "../../lib/resource.js";
import { urlOf } from "../../lib/route-summary.js";

/** @import { Resource } from "../../lib/resource.js" */
/** @import { Service } from "../../types.js" */
/** @import { ListedRoute, RoutesResponse } from "../../api-types.js" */

const ROUTES_INTERVAL_MS = 15000;

/**
 * @param {unknown} [refreshOn]
 * @returns {Resource<RoutesResponse>}
 */
export const useRouteList = (refreshOn) => useResource("/x/v1/routes", {}, { intervalMs: ROUTES_INTERVAL_MS, refreshOn });

export const useRoutes = () => useRouteList().data?.Routes ?? [];

/**
 * Returns the sites of some services. An address without a single host name, such as a wildcard, has no URL.
 * @param {ListedRoute[]} routes
 * @param {Service[]} services
 * @returns {[address: string, url: string][]}
 */
export function sitesOf(routes, services) {
  const names = new Set(services.map((service) => service.Name));
  return [...new Map(routes.filter((route) => names.has(route.Service)).flatMap((route) =>
    route.Addresses.map((address) => [address, urlOf(route, address) ?? ""])))].sort();
}

/**
 * Returns the host names and wildcards of sites. An address that is a rule or only a path has none.
 * @param {[address: string, url: string][]} sites
 */
export const hostsOf = (sites) => [...new Set(sites.flatMap(([address]) => /^[\w.*-]+(?=\/|$)/.exec(address) ?? []))];

/** @param {{ sites: [address: string, url: string][], limit?: number }} props */
export const Sites = ({ sites, limit = Infinity }) => html`
  <span class="stack-sites">
    ${sites.slice(0, limit).map(([address, url]) => html`<${ExternalLink} key=${address} url=${url}>${address}<//>`)}
    ${sites.length > limit && html`<span class="muted">and ${sites.length - limit} more</span>`}
  </span>`;
