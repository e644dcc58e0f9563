// The key figures of the cluster.

import { Stat } from "../../components/layout.js";
import { useCluster, useConnection } from "../../lib/cluster.js";
import { formatBytes, formatCores, formatPercent, plural } from "../../lib/format.js";
import { troubledTones, worstTone } from "../../lib/health.js";
import { html } from "../../lib/html.js";
import { useResource } from "../../lib/resource.js";

/** @import { Resource } from "../../lib/resource.js" */
/** @import { UsageResponse } from "../../api-types.js" */
/** @import { Tone } from "../../types.js" */

/** The agents' own sampling interval. */
const USAGE_INTERVAL_MS = 10000;

/**
 * @template Item
 * @param {Item[]} items
 * @param {(item: Item) => number} valueOf
 */
const sum = (items, valueOf) => items.reduce((total, item) => total + valueOf(item), 0);

/** @param {Tone[]} troubled */
const figureTone = (troubled) => (troubled.length > 0 ? worstTone(troubled) : undefined);

/** @param {Tone[]} troubled */
function troubleText(troubled) {
  const failing = troubled.filter((tone) => tone === "bad").length, others = troubled.length - failing;
  return [failing > 0 && `${failing} failing`, others > 0 && `${plural(others, "needs", "need")} attention`].filter(Boolean).join(", ");
}

export function KeyFigures() {
  const state = useCluster(), { status, isStale } = useConnection(), managers = status?.Cluster?.Managers;
  /** @type {Resource<UsageResponse>} */
  const usage = useResource("/x/v1/usage", {}, { intervalMs: USAGE_INTERVAL_MS });
  const services = [...state.services.values()], nodes = [...state.nodes.values()];
  const troubledServices = troubledTones(state.health.services), troubledNodes = troubledTones(state.health.nodes);
  const ready = nodes.filter((node) => node.State === "ready").length;
  const running = sum(services, (it) => it.Running), wanted = sum(services, (it) => it.Wanted);
  const mayBeStopped = sum(services.filter((it) => it.MayBeStopped), (it) => it.Running), lastKnown = isStale ? ", last known" : "";
  // The capacity is that of the nodes that have reported their usage.
  const measured = (usage.data?.Nodes ?? []).flatMap(({ ID: id, Usage: samples }) => {
    const node = state.nodes.get(id), used = samples.at(-1);
    return node && used ? [{ node, used }] : [];
  });
  /** @type {(label: string, resource: "NanoCPUs" | "MemoryBytes", format: (amount: number) => string) => unknown} */
  const load = (label, resource, format) => {
    const capacity = sum(measured, (it) => it.node[resource]);
    return html`
      <${Stat} label=${label} href="#/nodes" value=${capacity > 0 ? formatPercent(sum(measured, (it) => it.used[resource]), capacity) : "–"}>
        ${capacity > 0 ? `of ${format(capacity)}` : "not measured"}
      <//>`;
  };
  return html`
    <div class="stats">
      <${Stat} label="Services" href="#/services" value=${services.length} tone=${figureTone(troubledServices)}>
        ${troubleText(troubledServices) || "none failing"}
      <//>
      <${Stat} label=${`Tasks running${lastKnown}`} href="#/services" value=${running.toLocaleString("en")}>
        of ${wanted.toLocaleString("en")} wanted${mayBeStopped > 0 && `; ${mayBeStopped} may be stopped`}
      <//>
      <${Stat} label=${`Nodes ready${lastKnown}`} href="#/nodes" value=${`${ready} of ${nodes.length}`} tone=${figureTone(troubledNodes)}>
        ${troubledNodes.length > 0 && `${troubleText(troubledNodes)}; `}${managers && `${managers.Reachable} of ${plural(managers.Total, "manager")}`}
      <//>
      ${load("CPU", "NanoCPUs", formatCores)}
      ${load("Memory", "MemoryBytes", formatBytes)}
    </div>`;
}
