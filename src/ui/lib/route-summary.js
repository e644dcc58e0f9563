// What the pages show of a route: its figures, its links and its worst problem.

import { compareNames, formatPercent, plural } from "./format.js";
import { toneRank } from "./health.js";

/** @import { Tone } from "../types.js" */
/** @import { ListedRoute } from "../api-types.js" */

/** The name that stands for the published dashboard in place of a service. */
export const DASHBOARD_SERVICE = "(dashboard)";
/** The share of failed requests from which a route or a call between services counts as failing. */
export const FAILING_ERROR_SHARE = 0.05;

/** @typedef {ReturnType<typeof summarizeRoute>} RouteSummary */

/** @param {ListedRoute} route */
export function summarizeRoute(route) {
  const traffic = [route.Unanswered, ...route.Services.map((backend) => backend.LastMinute)];
  const requests = traffic.reduce((sum, { Requests }) => sum + Requests, 0);
  const errors = traffic.reduce((sum, { Statuses }) => sum + Statuses[4], 0);
  const slowestP95Seconds = Math.max(0, ...route.Services.map((backend) => backend.LastMinute.P95Microseconds)) / 1e6;
  return { route, requests, errors, slowestP95Seconds, ...worstProblem(route, requests, errors) };
}

/**
 * @param {ListedRoute} route
 * @param {number} requests
 * @param {number} errors
 * @returns {{ tone: Tone, label: string, problem: string }} The problem in a few words, and as a sentence.
 */
function worstProblem({ Service, Services, Certificate }, requests, errors) {
  const failed = `${errors * 200 < requests ? "Under 1 %" : formatPercent(errors, requests)} of the requests failed.`;
  if (Services.every((backend) => backend.Tasks === 0)) return { tone: "bad", label: "no backend", problem: "No task is ready to respond." };
  if (Certificate?.State === "failed" && !Certificate.Until) return { tone: "bad", label: "no certificate", problem: "The certificate could not be issued." };
  if (errors > 0) return { tone: errors >= requests * FAILING_ERROR_SHARE ? "bad" : "warning", label: plural(errors, "error"), problem: failed };
  if (Certificate?.Error && Certificate.Until) return { tone: "warning", label: "renewal fails", problem: "The certificate is not being renewed." };
  if (Service === DASHBOARD_SERVICE && Certificate?.Error) {
    return { tone: "warning", label: "no certificate", problem: "The nodes have no certificate for HTTPS." };
  }
  return { tone: Certificate?.State === "ordering" && !Certificate.Until ? "busy" : "good", label: "", problem: "" };
}

/**
 * Summarizes routes, the troubled ones first.
 * @param {ListedRoute[]} routes
 */
export const summarizeRoutes = (routes) => routes.map(summarizeRoute).sort((a, b) =>
  toneRank(a.tone) - toneRank(b.tone) || compareNames(a.route.Addresses.join(), b.route.Addresses.join()));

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
