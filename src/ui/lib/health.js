// The colours for what the manager reports of services, tasks and nodes. A colour describes the present, never a past failure.

/** @import { ClusterNode, Service, Task, Tone } from "../types.js" */

/** @type {Tone[]} */
const WORST_FIRST = ["bad", "warning", "busy", "good", "idle"];

/**
 * Returns a sort key that puts troubled things first.
 * @param {Tone} tone
 */
export const toneRank = (tone) => WORST_FIRST.indexOf(tone);

/** @param {Tone[]} tones */
export const worstTone = (tones) => WORST_FIRST.find((tone) => tones.includes(tone)) ?? "idle";

/** @param {Tone} tone */
export const isTroubled = (tone) => tone === "bad" || tone === "warning";

/**
 * Whether all replicas of a service that is not a job have run to their end, as those of a migration do.
 * @param {Service} service
 */
export const hasCompleted = (service) => service.Wanted === 0 && (service.Replicas ?? 0) > 0;

/**
 * @param {Service} service
 * @returns {Tone}
 */
export function serviceTone(service) {
  if (service.Failing || /paused/.test(service.Update ?? "")) return "bad";
  if (service.MayBeStopped) return "warning";
  if (service.Running < service.Wanted) return "busy";
  if (service.Completed) return service.Running > 0 ? "busy" : "good";
  if (service.Wanted === 0) return "idle";
  return /updating|started/.test(service.Update ?? "") ? "busy" : "good";
}

/**
 * Returns the tone of a task. One that has ended is grey, unless `service` is still failing.
 * @param {Pick<Task, "State" | "Error" | "Live" | "Paused">} task
 * @param {Service} [service]
 * @returns {Tone}
 */
export function taskTone(task, service) {
  if (task.Paused) return "idle";
  if (!task.Live) return service?.Failing && ["failed", "rejected"].includes(task.State) ? "bad" : "idle";
  if (task.State === "running") return task.Error ? "warning" : "good";
  // A task that waits for its restart has no error of its own.
  return service?.Failing ? "bad" : task.Error ? "warning" : "busy";
}

/**
 * @param {Pick<ClusterNode, "State" | "Availability">} node
 * @returns {Tone}
 */
export function nodeTone(node) {
  if (node.State !== "ready") return node.State === "down" ? "bad" : "warning";
  return node.Availability === "active" ? "good" : "idle";
}
