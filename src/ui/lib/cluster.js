// The live state of the cluster: nodes, services and tasks from one stream of changes, and the status by polling.

import { get, loginRequired, messageOf, readStream, sleep } from "./api.js";
import { compareNames } from "./format.js";
import { loadAccount } from "./session.js";
import { Store, useStore } from "./store.js";

/** @import { ClusterOverviewService, ClusterOverviewUpdate, StatusResponse } from "../api-types.js" */
/** @import { ClusterNode, Service, Task } from "../types.js" */

/**
 * @typedef {object} Cluster The objects by ID. A map or a row is replaced when it changes, so both can be dependencies of hooks.
 * @property {boolean} isLoaded
 * @property {Map<string, ClusterNode>} nodes
 * @property {Map<string, Service>} services
 * @property {Map<string, Task>} tasks
 */

/**
 * @typedef {object} Connection
 * @property {StatusResponse | null} status The last response of `swarm status`.
 * @property {string} error Why the status or the stream of changes cannot be read.
 * @property {boolean} isStale Whether the data may be outdated: there is no connection, or no leader.
 * @property {boolean} mayLackLeader Whether the manager reports no leader, or does not report its status.
 * @property {number | null} currentAt When the data was last known to be current, in milliseconds since the epoch.
 */

const STATUS_INTERVAL_MS = 3000;
const RECONNECT_DELAY_MS = 1000;
/** The age at which a status no longer counts as current. */
const STALE_AFTER_MS = 8000;

export const cluster = new Store(/** @type {Cluster} */ ({ isLoaded: false, nodes: new Map(), services: new Map(), tasks: new Map() }));
export const connection = new Store(/** @type {Connection} */ ({ status: null, error: "", isStale: false, mayLackLeader: false, currentAt: null }));
let streamError = "";

export const useCluster = () => useStore(cluster);
export const useConnection = () => useStore(connection);

/**
 * @template {object} Row
 * @param {Map<string, Row & { ID: string }>} known
 * @param {Record<string, Row | null> | undefined} changes
 * @param {boolean | undefined} isSnapshot
 */
function applyRows(known, changes, isSnapshot) {
  if (!changes && !isSnapshot) return known;
  const rows = new Map(isSnapshot ? [] : known);
  for (const [id, row] of Object.entries(changes ?? {})) {
    if (row) rows.set(id, { ...row, ID: id });
    else rows.delete(id);
  }
  return rows;
}

/** Marks the services whose task counts cannot be trusted, because nodes may have stopped their tasks without reporting it. */
function markStoppedServices() {
  const { status, mayLackLeader } = connection.value, { services } = cluster.value;
  const names = new Set(mayLackLeader ? status?.Cluster?.SelfFencing?.Services : []);
  const changed = [...services.values()].filter((service) => names.has(service.Name) !== Boolean(service.MayBeStopped));
  if (changed.length === 0) return;
  const marked = new Map(services);
  for (const service of changed) marked.set(service.ID, { ...service, MayBeStopped: !service.MayBeStopped });
  cluster.set({ ...cluster.value, services: marked });
}

async function followChanges() {
  /** @type {number | undefined} */
  let revision;
  /** @param {ClusterOverviewUpdate} update */
  const apply = (update) => {
    streamError = "";
    revision = update.Revision ?? revision;
    if (!update.Whole && !update.Nodes && !update.Services && !update.Tasks) return;
    const { nodes, services, tasks } = cluster.value;
    cluster.set({
      isLoaded: true,
      nodes: applyRows(nodes, update.Nodes, update.Whole),
      services: applyRows(/** @type {Map<string, ClusterOverviewService & { ID: string }>} */ (services), update.Services, update.Whole),
      tasks: applyRows(tasks, update.Tasks, update.Whole),
    });
    markStoppedServices();
  };
  while (!loginRequired.value) {
    await readStream("/x/v1/map", { since: revision }, (updates) => updates.forEach(apply)).catch((error) => { streamError = messageOf(error); });
    await sleep(RECONNECT_DELAY_MS);
    // The manager closes the stream when the account's roles change. The status reports a failure.
    await loadAccount().catch(() => {});
  }
}

async function pollStatus() {
  while (!loginRequired.value) {
    const timeout = setTimeout(() => connection.set({ ...connection.value, isStale: true, mayLackLeader: true }), STALE_AFTER_MS - STATUS_INTERVAL_MS);
    try {
      /** @type {StatusResponse} */
      const status = await get("/x/v1/status");
      // The states of nodes are only current while there is a leader.
      const mayLackLeader = !status.Raft?.Leader, isStale = mayLackLeader || streamError !== "";
      connection.set({ status, error: streamError, isStale, mayLackLeader, currentAt: isStale ? connection.value.currentAt : Date.now() });
    } catch (error) {
      connection.set({ ...connection.value, error: messageOf(error), isStale: true, mayLackLeader: true });
    }
    clearTimeout(timeout);
    await sleep(STATUS_INTERVAL_MS);
  }
}

/** Keeps `cluster` and `connection` current until the session ends. */
export function followCluster() {
  connection.subscribe(markStoppedServices);
  followChanges();
  pollStatus();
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
