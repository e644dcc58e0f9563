// The health of objects, as the manager's report has it. Every page is rendered again when it changes.

import { cluster } from "./cluster.js";

/** @import { HealthIndicator } from "../api-types.js" */
/** @import { Service, Task, Tone } from "../types.js" */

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

/** @type {(label: string) => HealthIndicator} The health of an object that the report does not list. */
const unlisted = (label) => ({ Tone: "idle", Label: label, Reason: "", Alarms: [] });

/** @param {{ ID: string }} service */
export const serviceHealth = (service) => cluster.value.health.services.get(service.ID) ?? unlisted("unknown");

/** @param {string} stack */
export const stackHealth = (stack) => cluster.value.health.stacks.get(stack) ?? unlisted("no services");

/** @param {{ ID: string }} node */
export const nodeHealth = (node) => cluster.value.health.nodes.get(node.ID) ?? unlisted("unknown");

/** @param {{ Node: string, Name: string, State: string }} copy */
export const volumeHealth = (copy) => cluster.value.health.volumes.get(`${copy.Node}/${copy.Name}`) ?? unlisted(copy.State);

/** @param {{ Service: string, Name: string }} route */
export const routeHealth = (route) => cluster.value.health.routes.get(`${route.Service}/${route.Name}`) ?? unlisted("unknown");

/** @param {{ ID: string }} service */
export const serviceTone = (service) => serviceHealth(service).Tone;

/** @param {{ ID: string }} node */
export const nodeTone = (node) => nodeHealth(node).Tone;

/** @param {Service | undefined} service */
export const isFailing = (service) => service !== undefined && serviceTone(service) === "bad";

/** @param {HealthIndicator} health */
export const problemText = (health) => health.Reason || (health.Alarms[0]?.Text ?? "");

/**
 * Returns the tones of the troubled objects.
 * @param {Map<string, HealthIndicator>} indicators
 */
export const troubledTones = (indicators) => [...indicators.values()].map((it) => it.Tone).filter(isTroubled);

/**
 * Returns the tone of a task. One that has ended is grey, unless `service` is still failing.
 * @param {Pick<Task, "State" | "Error" | "Live" | "Paused"> & { Node?: string | null, NodeID?: string | null }} task
 * @param {Service} [service]
 * @returns {Tone}
 */
export function taskTone(task, service) {
  if (task.Paused) return "idle";
  if (!task.Live) return isFailing(service) && ["failed", "rejected"].includes(task.State) ? "bad" : "idle";
  // What a lost node has reported last does not describe the present.
  if (cluster.value.nodes.get(task.NodeID ?? task.Node ?? "")?.State === "down") return isFailing(service) ? "bad" : "idle";
  if (task.State === "running") return task.Error ? "warning" : "good";
  // A task that waits for its restart has no error of its own.
  return isFailing(service) ? "bad" : task.Error ? "warning" : "busy";
}
