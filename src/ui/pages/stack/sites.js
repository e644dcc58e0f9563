// Links to the sites that the reverse proxy serves for a stack's services.

import { ExternalLink } from "../../components/text.js";
import { html } from "../../lib/html.js";
import { useResource } from "../../lib/resource.js";

/** @import { Service } from "../../types.js" */
/** @import { ListedRoute } from "../../api-types.js" */

const ROUTES_INTERVAL_MS = 15000;

/** @returns {ListedRoute[]} */
export const useRoutes = () => useResource("/x/v1/routes", {}, { intervalMs: ROUTES_INTERVAL_MS }).data?.Routes ?? [];

/**
 * Returns the sites of some services. An address without a single host name, such as a wildcard, has no URL.
 * @param {ListedRoute[]} routes
 * @param {Service[]} services
 * @returns {[address: string, url: string][]}
 */
export function sitesOf(routes, services) {
  const names = new Set(services.map((service) => service.Name));
  return [...new Map(routes.filter((route) => names.has(route.Service)).flatMap((route) =>
    route.Addresses.map((address) => [address, /^[\w.-]+(\/\S*)?$/.test(address) ? `${route.HTTPS ? "https" : "http"}://${address}` : ""])))].sort();
}

/** @param {{ sites: [address: string, url: string][], limit?: number }} props */
export const Sites = ({ sites, limit = Infinity }) => html`
  <span class="stack-sites">
    ${sites.slice(0, limit).map(([address, url]) => html`<${ExternalLink} key=${address} url=${url}>${address}<//>`)}
    ${sites.length > limit && html`<span class="muted">and ${sites.length - limit} more</span>`}
  </span>`;
