// The charts of a service, a task or a node, with their range in the address and one cursor for all.

import { formatDuration, formatTime } from "../../lib/format.js";
import { html, useState } from "../../lib/html.js";
import { useResource } from "../../lib/resource.js";
import { useQueryParameter } from "../../lib/router.js";
import { FilterSegments } from "../form.js";
import { Card, EmptyState, Loaded, Notice } from "../layout.js";
import { NodeLink } from "../links.js";
import { Chart } from "./chart.js";
import { chartDefinitions, measuredValues } from "./definitions.js";

/** @import { UsageSeriesResponse } from "../../api-types.js" */
/** @import { SubjectKind } from "./types.js" */

/** @type {[value: string, label: string][]} */
const RANGES = [["15m", "15 min"], ["1h", "1 h"], ["6h", "6 h"], ["24h", "24 h"]];
const DEFAULT_RANGE = "15m";
/** The shortest range gets a new point every ten seconds, and the others at most once a minute. */
const POLL_INTERVAL_MS = { shortest: 10000, others: 60000 };
const MAX_NAMED_NODES = 5;

/** @param {{ service: string }} props The service's ID. */
export const ServiceCharts = ({ service }) => html`<${UsagePanel} kind="service" id=${service} />`;
/** @param {{ task: string }} props The task's ID. */
export const TaskCharts = ({ task }) => html`<${UsagePanel} kind="task" id=${task} />`;
/** @param {{ node: string }} props The node's ID. */
export const NodeCharts = ({ node }) => html`<${UsagePanel} kind="node" id=${node} />`;

/** @param {{ kind: SubjectKind, id: string }} props */
function UsagePanel({ kind, id }) {
  const [range] = useQueryParameter("range", DEFAULT_RANGE);
  const intervalMs = range === DEFAULT_RANGE ? POLL_INTERVAL_MS.shortest : POLL_INTERVAL_MS.others;
  /** @type {import("../../lib/resource.js").Resource<UsageSeriesResponse>} */
  const resource = useResource("/x/v1/usage/series", { [kind]: id, range }, { intervalMs });
  const [pointedTime, setCursor] = useState(/** @type {number | null} */ (null));
  const cursor = pointedTime !== null && resource.data?.Times.includes(pointedTime) ? pointedTime : null;
  return html`
    <section class="stacked charts" aria-label="Charts">
      <div class="card-header">
        <div class="row"><h2>Usage</h2><span class="muted chart-time">${resource.data && describeCursor(resource.data, cursor)}</span></div>
        <${FilterSegments} label="Range" parameter="range" options=${RANGES} fallback=${DEFAULT_RANGE} />
      </div>
      <${Loaded} resource=${resource}>
        ${(/** @type {UsageSeriesResponse} */ series) => html`
          <${SilentNodes} names=${series.Silent} />
          <${ChartGrid} kind=${kind} series=${series} cursor=${cursor} onCursor=${setCursor} />`}
      <//>
    </section>`;
}

/**
 * Names the time whose values the legends show, and the changes that began in its step.
 * @param {UsageSeriesResponse} series
 * @param {number | null} cursor
 */
function describeCursor({ StepSeconds, Changes }, cursor) {
  if (cursor === null) return `averages over ${formatDuration(StepSeconds * 1000)}`;
  const changes = Changes.filter(({ At }) => At >= cursor && At < cursor + StepSeconds);
  return [formatTime(cursor * 1000), ...changes.map(({ Text }) => Text)].join(" · ");
}

/** @param {{ names: string[] }} props */
const SilentNodes = ({ names }) => names.length > 0 && html`
  <${Notice} tone="warning" title="The charts are incomplete">
    <p>
      Each node keeps its own readings, and there was no response from${" "}
      ${names.slice(0, MAX_NAMED_NODES).map((name, index) => html`${index > 0 && ", "}<${NodeLink} name=${name} />`)}
      ${names.length > MAX_NAMED_NODES && ` and ${names.length - MAX_NAMED_NODES} more`}.
    </p>
  <//>`;

/** @param {{ kind: SubjectKind } & Omit<import("./chart.js").ChartProps, "chart">} props */
function ChartGrid({ kind, series, ...cursorProps }) {
  const hasRequests = series.Requests?.PerSecond.some(Boolean);
  if (!hasRequests && measuredValues(series.MemoryBytes).length === 0) {
    return series.Silent.length > 0 && kind !== "service" ? null : html`
      <${Card}><${EmptyState} icon="activity" title="No readings in this period">
        Nodes measure ${kind === "node" ? "themselves" : "running tasks"} every ten seconds, and keep the readings for a day.
        ${kind === "node" ? "" : " A task appears after about half a minute. For one that has ended, try a longer range."}
      <//><//>`;
  }
  return html`
    <div class="chart-grid">
      ${chartDefinitions(series, kind).map((chart) => html`<${Chart} key=${chart.title} chart=${chart} series=${series} ...${cursorProps} />`)}
    </div>
    ${series.Changes.length > 0 && html`
      <ul class="visually-hidden" aria-label="Changes marked in the charts">
        ${series.Changes.map(({ At, Text }) => html`<li>${Text}, ${formatTime(At * 1000)}</li>`)}
      </ul>`}`;
}
