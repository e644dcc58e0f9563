// The vertices and edges of the connection graph, from the services, the routes and the observed connections.

import { sortedByName } from "../../lib/cluster.js";
import { compareNames, formatDuration, formatNumber, plural } from "../../lib/format.js";
import { isTroubled, serviceHealth, serviceTone, toneRank } from "../../lib/health.js";
import { summarizeRoute } from "../../lib/route-summary.js";
import { href } from "../../lib/router.js";
import { runningCount } from "../../lib/service-summary.js";

/** @import { ListedRoute, ServiceConnectionRate } from "../../api-types.js" */
/** @import { Service, Tone } from "../../types.js" */

/**
 * @typedef {object} Vertex
 * @property {string} id
 * @property {"access" | "route" | "service"} icon
 * @property {string} name
 * @property {string} note
 * @property {Tone} [tone]
 * @property {string} [href]
 */

/**
 * @typedef {object} Edge
 * @property {string} from
 * @property {string} to
 * @property {number} traffic The number of connections or requests; 0 for an edge that is only configured.
 * @property {string} description
 * @property {boolean} [isFailing] Whether too many of its requests fail.
 */

export const CLIENTS = "clients";
/** The number of services above which a graph is no longer readable. */
const MAX_CONNECTED_SERVICES = 40;
/** The share of failed requests from which an edge is marked. */
const FAILING_ERROR_SHARE = 0.05;

/**
 * @param {Service} service
 * @returns {Vertex}
 */
function serviceVertex(service) {
  const unit = service.Mode === "external" ? "healthy" : "running", { Tone: tone, Label: label } = serviceHealth(service);
  const showsCount = service.Wanted > 0 && (service.Running < service.Wanted || !isTroubled(tone));
  const note = showsCount ? `${runningCount(service)} of ${service.Wanted} ${unit}` : label;
  return { id: service.ID, icon: "service", name: service.Name, note, tone, href: href(["services", service.Name]) };
}

/**
 * @param {ListedRoute} route
 * @param {number} requests
 * @returns {Vertex}
 */
function routeVertex(route, requests) {
  const name = (route.Addresses[0] ?? route.Name).replace(/^https?:\/\//, "");
  const { tone, label, errors } = summarizeRoute(route);
  const note = label || (errors > 0 ? plural(errors, "error") : requests > 0 ? `${formatNumber(requests)} req/min` : "no requests");
  return { id: `route ${name}`, icon: "route", name, note, tone, href: href(["routes"], { filter: name }) };
}

/**
 * Describes the calls from one service to another that went through the reverse proxy.
 * @param {NonNullable<ServiceConnectionRate["LastMinute"]>} calls
 */
function describeCalls({ Requests, Errors, P50Microseconds, P95Microseconds }) {
  const latency = `median ${formatDuration(P50Microseconds / 1000)}, p95 ${formatDuration(P95Microseconds / 1000)}`;
  const description = `${plural(Requests, "request")} in the last minute, ${plural(Errors, "error")}, ${latency}`;
  return { traffic: Requests, description, isFailing: Errors >= Requests * FAILING_ERROR_SHARE };
}

/**
 * Returns every vertex and edge. Of two edges between the same vertices, the one with traffic is kept.
 * @param {Service[]} services
 * @param {ListedRoute[]} routes
 * @param {ServiceConnectionRate[]} links
 */
function wholeGraph(services, routes, links) {
  /** @type {Map<string, Vertex>} */
  const vertices = new Map([[CLIENTS, { id: CLIENTS, icon: "access", name: "Clients", note: "outside" }]]);
  /** @type {Map<string, Edge>} */
  const edges = new Map();
  /** @type {(from: string, to: string | undefined, traffic: number, description: string) => void} */
  const connect = (from, to, traffic, description) => {
    const key = `${from} ${to}`, isNew = traffic > (edges.get(key)?.traffic ?? -1);
    if (to && from !== to && vertices.has(from) && vertices.has(to) && isNew) edges.set(key, { from, to, traffic, description });
  };
  const ids = new Map(services.map((service) => [service.Name, service.ID]));
  for (const service of services) vertices.set(service.ID, serviceVertex(service));
  for (const route of routes) {
    const requests = route.Services.reduce((sum, backend) => sum + backend.LastMinute.Requests, 0), vertex = routeVertex(route, requests);
    if (!vertices.has(vertex.id) || requests > 0) vertices.set(vertex.id, vertex);
    connect(CLIENTS, vertex.id, requests, `${plural(requests, "request")} in the last minute`);
    const { errors } = summarizeRoute(route), edge = edges.get(`${CLIENTS} ${vertex.id}`);
    if (edge && errors > requests * FAILING_ERROR_SHARE) edge.isFailing = true;
    for (const { Name: name, LastMinute: { Requests: count } } of route.Services) {
      connect(vertex.id, ids.get(name), count, `${plural(count, "request")} in the last minute`);
    }
  }
  for (const service of services) {
    if (service.Ports.length > 0) connect(CLIENTS, service.ID, 0, `published as ${service.Ports.join(", ")}`);
    for (const name of service.DependsOn ?? []) connect(service.ID, ids.get(name), 0, "depends_on; no connection seen");
  }
  for (const { From: from, To: to, Count: count, LastMinute: calls } of links) {
    // Probes and the reverse proxy do not connect from a service either, but they are no clients of a published port.
    if (from || edges.has(`${CLIENTS} ${to}`)) connect(from ?? CLIENTS, to, count, count > 0 ? plural(count, "connection") : "connected earlier");
    const edge = edges.get(`${from} ${to}`);
    if (edge && calls) Object.assign(edge, describeCalls(calls));
  }
  return { vertices, edges: [...edges.values()] };
}

/**
 * Returns the graph of all services, or of a stack's services with their direct neighbours.
 * @param {Map<string, Service>} services
 * @param {{ routes: ListedRoute[], links: ServiceConnectionRate[], stack?: string }} inputs
 * @returns {{ connected: Vertex[], edges: Edge[], others: Vertex[] }} `others` are the services that are not drawn with edges.
 */
export function connectionGraph(services, { routes, links, stack }) {
  const all = sortedByName(services.values()), { vertices, edges } = wholeGraph(all, routes, links);
  const wanted = all.filter((service) => !stack || service.Stack === stack).sort((a, b) => toneRank(serviceTone(a)) - toneRank(serviceTone(b)));
  const withEdges = new Set(edges.flatMap((edge) => [edge.from, edge.to]));
  const chosen = new Set(wanted.map((service) => service.ID).filter((id) => withEdges.has(id)).slice(0, MAX_CONNECTED_SERVICES));
  const drawn = new Set([...chosen, CLIENTS]);
  for (const { from, to } of edges) {
    if ((chosen.has(from) || chosen.has(to)) && drawn.size < 2 * MAX_CONNECTED_SERVICES) drawn.add(from).add(to);
  }
  /** @param {Edge} edge */
  const nameOf = (edge) => `${vertices.get(edge.from)?.name} ${vertices.get(edge.to)?.name}`;
  const shownEdges = edges.filter((edge) => drawn.has(edge.from) && drawn.has(edge.to)).sort((a, b) => compareNames(nameOf(a), nameOf(b)));
  const shown = new Set(shownEdges.flatMap((edge) => [edge.from, edge.to]));
  return {
    connected: [...vertices.values()].filter((vertex) => shown.has(vertex.id)),
    edges: shownEdges,
    others: wanted.filter((service) => !shown.has(service.ID)).map(serviceVertex),
  };
}
