// What the pages show of a route: its figures, its links and its health.

import { compareNames } from "./format.js";
import { routeHealth, toneRank } from "./health.js";

/** @import { ListedRoute } from "../api-types.js" */

/** The name that stands for the published dashboard in place of a service. */
export const DASHBOARD_SERVICE = "(dashboard)";

/** @typedef {ReturnType<typeof summarizeRoute>} RouteSummary */

/** @param {ListedRoute} route */
export function summarizeRoute(route) {
  const traffic = [route.Unanswered, ...route.Services.map((backend) => backend.LastMinute)];
  const requests = traffic.reduce((sum, { Requests }) => sum + Requests, 0);
  const errors = traffic.reduce((sum, { Statuses }) => sum + Statuses[4], 0);
  const slowestP95Seconds = Math.max(0, ...route.Services.map((backend) => backend.LastMinute.P95Microseconds)) / 1e6;
  const { Tone: tone, Label: label } = routeHealth(route);
  return { route, requests, errors, slowestP95Seconds, tone, label: tone === "good" ? "" : label };
}

/**
 * Summarizes routes, the troubled ones first and the healthy ones last.
 * @param {ListedRoute[]} routes
 */
export const summarizeRoutes = (routes) => routes.map(summarizeRoute).sort((a, b) =>
  Number(a.tone === "good") - Number(b.tone === "good") || toneRank(a.tone) - toneRank(b.tone) || compareNames(a.route.Addresses.join(), b.route.Addresses.join()));

/**
 * Returns the URL of one of a route's addresses, or `null` for a wildcard or a rule. Without a certificate, a route is served over HTTP.
 * @param {ListedRoute} route
 * @param {string} address
 */
export function urlOf({ HTTPS, Certificate, Service }, address) {
  const isSecure = Service === DASHBOARD_SERVICE || (HTTPS && Boolean(Certificate?.Until));
  return /^[\w.-]+(\/\S*)?$/.test(address) ? `${isSecure ? "https" : "http"}://${address}` : null;
}

/**
 * Returns the percentage of clients that a backend gets, or `null` unless the route has one service and its canary.
 * @param {ListedRoute} route
 * @param {ListedRoute["Services"][number]} backend
 */
export function shareOf({ Services }, backend) {
  const other = Services.length === 2 ? Services.find((it) => it !== backend)?.Share : null;
  return backend.Share ?? (other == null ? null : 100 - other);
}
