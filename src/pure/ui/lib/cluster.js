// The live state of the cluster: nodes, services, tasks and the health report, from one stream of changes.

import { loginRequired, messageOf, readStream, sleep } from "./api.js";
import { compareNames } from "./format.js";
import { loadAccount } from "./session.js";
import { Store, useStore } from "./store.js";

/** @import { ClusterOverviewService, ClusterOverviewUpdate, HealthIndicator, HealthSummary, HealthUpdate } from "../api-types.js" */
/** @import { ClusterNode, Service, Task } from "../types.js" */

/** @typedef {Record<"services" | "stacks" | "nodes" | "volumes" | "routes", Map<string, HealthIndicator & { ID: string }>>} Indicators */

/**
 * @typedef {object} Cluster The objects by ID. A map or a row is replaced when it changes, so both can be dependencies of hooks.
 * @property {boolean} isLoaded
 * @property {Map<string, ClusterNode>} nodes
 * @property {Map<string, Service>} services
 * @property {Map<string, Task>} tasks
 * @property {Indicators} health Read by `lib/health.js`. A service or node is also replaced when its health changes.
 */

/**
 * @typedef {object} Connection
 * @property {HealthSummary | null} status The last report, from which the indicators are derived.
 * @property {string} error Why the stream cannot be read.
 * @property {boolean} isStale Whether the data may be outdated: there is no connection, or no leader.
 * @property {number | null} currentAt When the data was last known to be current, in milliseconds since the epoch.
 */

const RECONNECT_DELAY_MS = 1000;
/** The age at which a report no longer counts as current. The manager sends one every 3 to 6 seconds. */
const STALE_AFTER_MS = 10000;
/** @type {Indicators} */
const NO_INDICATORS = { services: new Map(), stacks: new Map(), nodes: new Map(), volumes: new Map(), routes: new Map() };

export const cluster = new Store(/** @type {Cluster} */ ({ isLoaded: false, nodes: new Map(), services: new Map(), tasks: new Map(), health: NO_INDICATORS }));
export const connection = new Store(/** @type {Connection} */ ({ status: null, error: "", isStale: false, currentAt: null }));

export const useCluster = () => useStore(cluster);
export const useConnection = () => useStore(connection);

/**
 * @template {object} Row
 * @param {Map<string, Row & { ID: string }>} known
 * @param {Record<string, Row | null> | undefined} changes
 * @param {boolean} [isSnapshot]
 * @param {object} [renewed] Has the IDs of further rows to replace, by copies.
 */
function applyRows(known, changes, isSnapshot, renewed) {
  const ids = Object.keys({ ...renewed, ...changes });
  if (ids.length === 0 && !isSnapshot) return known;
  const rows = new Map(isSnapshot ? [] : known);
  for (const id of ids) {
    const row = changes && Object.hasOwn(changes, id) ? changes[id] : rows.get(id);
    if (row) rows.set(id, { ...row, ID: id });
    else rows.delete(id);
  }
  return rows;
}

/**
 * Returns `known` unless a property of `next` differs.
 * @template {object} Value
 * @param {Value} known
 * @param {Value} next
 */
const keepIfEqual = (known, next) => (Object.entries(next).every(([key, value]) => Reflect.get(known, key) === value) ? known : next);

/**
 * @param {Indicators} known
 * @param {HealthUpdate | undefined} report
 */
const applyIndicators = (known, report) => keepIfEqual(known, {
  services: applyRows(known.services, report?.Services),
  stacks: applyRows(known.stacks, report?.Stacks),
  nodes: applyRows(known.nodes, report?.Nodes),
  volumes: applyRows(known.volumes, report?.Volumes),
  routes: applyRows(known.routes, report?.Routes),
});

/**
 * Sets both stores before anything is rendered, so that a page never shows parts of two reports.
 * @param {ClusterOverviewUpdate} update
 * @param {Indicators} indicators Those that this connection has sent so far.
 */
function applyUpdate(update, indicators) {
  const { nodes, services, tasks } = cluster.value, { Health: report, Whole: isSnapshot } = update;
  cluster.set(keepIfEqual(cluster.value, {
    isLoaded: true,
    nodes: applyRows(nodes, update.Nodes, isSnapshot, report?.Nodes),
    services: applyRows(/** @type {Map<string, ClusterOverviewService & { ID: string }>} */ (services), update.Services, isSnapshot, report?.Services),
    tasks: applyRows(tasks, update.Tasks, isSnapshot),
    health: applyIndicators(indicators, report),
  }));
  // The states of nodes are only current while there is a leader.
  const status = report?.Summary ?? null, isStale = status?.HasLeader === false;
  connection.set({ status, error: "", isStale, currentAt: isStale ? connection.value.currentAt : Date.now() });
}

/** Marks the services whose task counts cannot be trusted, because nodes may have stopped their tasks without reporting it. */
function markStoppedServices() {
  const { status, isStale } = connection.value, { services } = cluster.value;
  const names = new Set(isStale ? status?.Cluster?.SelfFencing?.Services : []);
  const changed = [...services.values()].filter((service) => names.has(service.Name) !== Boolean(service.MayBeStopped));
  if (changed.length === 0) return;
  const marked = new Map(services);
  for (const service of changed) marked.set(service.ID, { ...service, MayBeStopped: !service.MayBeStopped });
  cluster.set({ ...cluster.value, services: marked });
}

/** Keeps `cluster` and `connection` current until the session ends. */
export async function followCluster() {
  connection.subscribe(markStoppedServices);
  /** @type {number | undefined} */
  let revision;
  let staleTimer = 0;
  while (!loginRequired.value) {
    const stream = new AbortController();
    let indicators = NO_INDICATORS;
    const giveUp = () => {
      connection.set({ ...connection.value, isStale: true });
      stream.abort();
    };
    /** @param {ClusterOverviewUpdate} update */
    const apply = (update) => {
      applyUpdate(update, indicators);
      [revision, indicators] = [update.Revision ?? revision, cluster.value.health];
      clearTimeout(staleTimer);
      if (update.Health) staleTimer = setTimeout(giveUp, STALE_AFTER_MS);
    };
    await readStream("/x/v1/map", { since: revision, health: true }, (updates) => updates.forEach(apply), stream.signal)
      .catch((error) => connection.set({ ...connection.value, error: messageOf(error), isStale: true }));
    await sleep(RECONNECT_DELAY_MS);
    // The manager closes the stream when the account's roles change. The next connection reports a failure.
    await loadAccount().catch(() => {});
  }
}

/**
 * Finds an object by its ID or its name.
 * @template {{ Name: string }} Row
 * @param {Map<string, Row>} rows
 * @param {string} reference
 */
export const findByName = (rows, reference) => rows.get(reference) ?? [...rows.values()].find((row) => row.Name === reference);

/**
 * @template {{ Name: string }} Row
 * @param {Iterable<Row>} rows
 */
export const sortedByName = (rows) => [...rows].sort((a, b) => compareNames(a.Name, b.Name));

/**
 * Returns the name of a task as the command line shows it, such as `shop_web.2`.
 * @param {Cluster} state
 * @param {Task} task
 */
export const taskName = ({ services, nodes }, task) =>
  `${services.get(task.Service)?.Name ?? task.Service}.${task.Slot ?? nodes.get(task.Node ?? "")?.Name ?? ""}`;
