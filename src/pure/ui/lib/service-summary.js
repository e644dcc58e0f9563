// The kind and the task counts of a service in a few words.

/** @import { Service } from "../types.js" */

/** @type {Record<string, string>} */
const MODE_NAMES = { "replicated-job": "job", "global-job": "global job" };
/** @type {Record<string, string>} */
export const UPDATE_NAMES = {
  updating: "updating", paused: "update paused", completed: "updated",
  rollback_started: "rolling back", rollback_paused: "rollback paused", rollback_completed: "rolled back",
};

/** @param {Service} service */
export const kindOf = (service) => (service.CanaryOf ? "canary" : service.Schedule ? "cron job" : MODE_NAMES[service.Mode] ?? service.Mode);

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
