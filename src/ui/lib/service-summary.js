// The kind and the state of a service in a few words.

import { hasCompleted, serviceTone } from "./health.js";

/** @import { Service, Tone } from "../types.js" */

/** @type {Record<string, string>} */
const MODE_NAMES = { "replicated-job": "job", "global-job": "global job" };
/** @type {Record<string, string>} */
export const UPDATE_NAMES = {
  updating: "updating", paused: "update paused", completed: "updated",
  rollback_started: "rolling back", rollback_paused: "rollback paused", rollback_completed: "rolled back",
};

/** @param {Service} service */
export const kindOf = (service) => (service.CanaryOf ? "canary" : service.Schedule ? "cron job" : MODE_NAMES[service.Mode] ?? service.Mode);

/**
 * Returns the colour and the name of a service's state.
 * @param {Service} service
 * @param {boolean} hasProblem Whether the manager reports a problem that task counts need not show, such as a crash loop.
 * @returns {{ tone: Tone, label: string }}
 */
export function stateOf(service, hasProblem) {
  const tone = serviceTone(service);
  if (service.MayBeStopped) return { tone, label: "stops without a leader" };
  if (/paused/.test(service.Update ?? "")) return { tone, label: UPDATE_NAMES[service.Update ?? ""] };
  if (tone === "bad") return { tone, label: service.Running > 0 ? "degraded" : service.Completed ? "failing" : "down" };
  if (hasProblem) return { tone: "warning", label: "needs attention" };
  if (/updating|started/.test(service.Update ?? "")) return { tone, label: UPDATE_NAMES[service.Update ?? ""] };
  if (tone === "busy") return { tone, label: service.Completed && service.Running > 0 ? "running" : "starting" };
  if (service.Completed) return { tone, label: service.Schedule ? "scheduled" : "complete" };
  return { tone, label: tone === "good" ? "healthy" : service.Replicas === 0 ? "stopped" : hasCompleted(service) ? "completed" : "no tasks" };
}

/** @param {Service} service */
export const runningCount = (service) => (service.MayBeStopped ? "?" : String(service.Running));

/**
 * Returns how many tasks run or have completed; nothing for a cron job between its runs.
 * @param {Service} service
 */
export function taskCounts(service) {
  if (!service.Completed) return `${runningCount(service)}/${service.Wanted}`;
  return service.Schedule && service.Wanted === 0 ? "" : `${service.Completed[0]}/${service.Completed[1]} done`;
}
