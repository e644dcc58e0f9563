// What the command palette can find. The manager sends only the objects that the account may see.

import { taskName, useCluster } from "../lib/cluster.js";
import { nodeTone, routeHealth, serviceTone, taskTone, volumeHealth, worstTone } from "../lib/health.js";
import { useMemo } from "../lib/html.js";
import { useResource } from "../lib/resource.js";
import { href } from "../lib/router.js";
import { may } from "../lib/session.js";
import { SECTIONS } from "../pages/sections.js";

/** @import { ApiVolume, RoutesResponse } from "../api-types.js" */
/** @import { Cluster } from "../lib/cluster.js" */
/** @import { Resource } from "../lib/resource.js" */
/** @import { Searchable } from "../lib/search.js" */
/** @import { Tone } from "../types.js" */
/** @import { IconName } from "./icon.js" */

/** @typedef {Searchable & { icon: IconName, target: string, tone?: Tone }} PaletteEntry `target` is the address that it opens. */

const READ_ONCE = { intervalMs: 0 };

/** @returns {PaletteEntry[]} */
const pageEntries = () => SECTIONS.flatMap(({ segment, navigation }) =>
  (navigation ? [{ kind: "page", icon: navigation.icon, name: navigation.label, target: href([segment]) }] : []));

/**
 * @param {Cluster} state
 * @returns {PaletteEntry[]}
 */
const stackEntries = ({ health }) =>
  [...health.stacks].map(([name, { Tone: tone }]) => ({ kind: "stack", icon: "stack", name, tone, target: href(["stacks", name]) }));

/**
 * @param {ApiVolume[]} copies
 * @returns {PaletteEntry[]}
 */
function volumeEntries(copies) {
  /** @type {Map<string, Tone>} */
  const tones = new Map();
  for (const copy of copies) tones.set(copy.Name, worstTone([tones.get(copy.Name) ?? "idle", volumeHealth(copy).Tone]));
  return [...tones].map(([name, tone]) => ({ kind: "volume", icon: "volume", name, tone, target: href(["volumes", name]) }));
}

/**
 * @param {Cluster} state
 * @returns {PaletteEntry[]}
 */
const serviceEntries = ({ services }) => [...services.values()].map((service) => ({
  kind: "service", icon: "service", name: service.Name, id: service.ID, detail: service.Image.replace(/@sha256:.*/, ""),
  tone: serviceTone(service), target: href(["services", service.Name]),
}));

/**
 * @param {Cluster} state
 * @returns {PaletteEntry[]}
 */
const stackTabEntries = (state) => /** @type {const} */ ([["variables", "config"], ["domains", "route"], ["settings", "stack"]])
  .flatMap(([tab, icon]) => stackEntries(state).map(({ name }) => ({ kind: tab, icon, name, target: href(["stacks", name, tab]) })));

/**
 * @param {Cluster} state
 * @returns {PaletteEntry[]}
 */
const logEntries = ({ services }) => [...services.values()].filter((service) => service.Mode !== "external")
  .map(({ Name: name }) => ({ kind: "logs", icon: "config", name, target: href(["services", name, "logs"]) }));

/**
 * @param {Cluster} state
 * @returns {PaletteEntry[]}
 */
const nodeEntries = ({ nodes }) => [...nodes.values()].map((node) => ({
  kind: "node", icon: "node", name: node.Name, id: node.ID, detail: [node.Manager ? "manager" : "worker", node.Addr].filter(Boolean).join(" "),
  tone: nodeTone(node), target: href(["nodes", node.Name]),
}));

/**
 * Tasks that have ended share their names with their successors, so only their IDs find them.
 * @param {Cluster} state
 * @returns {PaletteEntry[]}
 */
const taskEntries = (state) => [...state.tasks.values()].filter((task) => state.services.has(task.Service)).map((task) => ({
  kind: "task", icon: "service", name: taskName(state, task), id: task.ID, isFoundOnlyById: !task.Live,
  detail: [task.State, state.nodes.get(task.Node ?? "")?.Name].filter(Boolean).join(" on "),
  tone: taskTone(task, state.services.get(task.Service)), target: href(["tasks", task.ID]),
}));

/**
 * Returns one entry for each name in a list.
 * @param {{ Name: string }[] | undefined} objects
 * @param {string} kind
 * @param {IconName} icon
 * @param {(name: string) => string} targetOf
 * @returns {PaletteEntry[]}
 */
const namedEntries = (objects, kind, icon, targetOf) =>
  [...new Set(objects?.map((object) => object.Name))].map((name) => ({ kind, icon, name, target: targetOf(name) }));

/** Returns everything that can be found, and whether some lists are still being read or could not be read. */
export function usePaletteEntries() {
  const state = useCluster();
  /** @type {Resource<RoutesResponse>} */
  const routes = useResource("/x/v1/routes", {}, READ_ONCE);
  const volumes = useResource("/x/v1/volumes", {}, READ_ONCE);
  const secrets = useResource("/x/v1/secrets", {}, READ_ONCE);
  const configs = useResource("/x/v1/configs", {}, READ_ONCE);
  const accounts = useResource(may("administer") ? "/x/v1/users" : null, {}, READ_ONCE);
  const resources = [routes, volumes, secrets, configs, ...(may("administer") ? [accounts] : [])];
  const entries = useMemo(() => {
    const routeByAddress = new Map(routes.data?.Routes.flatMap((route) => route.Addresses.map((name) => [name, route])));
    /** @type {PaletteEntry[]} */
    const routeEntries = [...routeByAddress].map(([name, route]) =>
      ({ kind: "route", icon: "route", name, detail: route.Service, tone: routeHealth(route).Tone, target: href(["routes"], { filter: name }) }));
    return [
      pageEntries(), stackEntries(state), serviceEntries(state), nodeEntries(state), routeEntries,
      volumeEntries(volumes.data ?? []),
      namedEntries(secrets.data, "secret", "secret", (name) => href(["secrets", name])),
      namedEntries(configs.data, "config", "config", (name) => href(["configs", name])),
      namedEntries(accounts.data, "account", "access", (name) => href(["access", "accounts", name])),
      logEntries(state), stackTabEntries(state), taskEntries(state),
    ].flat();
  }, [state, routes.data, volumes.data, secrets.data, configs.data, accounts.data]);
  return {
    entries,
    isLoading: !state.isLoaded || resources.some(({ data, error }) => !data && !error),
    isIncomplete: resources.some(({ error }) => error),
  };
}
