// Which charts a series makes, with their units and their text alternatives.

import { formatBytes, formatNumber, plural } from "../../lib/format.js";

/** @import { SeriesValues, UsageSeriesResponse } from "../../api-types.js" */
/** @import { ChartDefinition, ChartLine, SubjectKind } from "./types.js" */

/** A limit is drawn once the usage has reached this share of it. Below that, it would flatten the line. */
const SHARE_THAT_SHOWS_LIMIT = 0.05;

/** @param {SeriesValues} values */
export const measuredValues = (values) => values.filter((value) => value !== null);

/** @param {ChartLine[]} lines */
export const peakOf = (lines) => Math.max(0, ...lines.flatMap((line) => measuredValues(line.values)));

/**
 * Returns the limit that a chart draws, or `null` if it has none or the usage is far below it.
 * @param {ChartDefinition} chart
 */
export const drawnLimit = ({ lines, limit }) => (limit && peakOf(lines) >= limit.value * SHARE_THAT_SHOWS_LIMIT ? limit.value : null);

/**
 * Formats a latency without rounding it to whole seconds.
 * @param {number} seconds
 */
export const formatLatency = (seconds) => (seconds < 1 ? `${formatNumber(seconds * 1000)} ms` : `${formatNumber(seconds)} s`);

/**
 * @param {UsageSeriesResponse} series
 * @param {SubjectKind} kind
 * @returns {ChartDefinition[]}
 */
export function chartDefinitions(series, kind) {
  const isNode = kind === "node", emptyText = isNode ? "No readings in this period." : "No task ran in this period.";
  // As in `swarm top`, a node's percentage refers to all of its CPUs.
  const cpus = (isNode && series.LimitCPUs) || 1;
  /** @param {number | null} value */
  const limit = (value) => (value === null ? undefined : { label: isNode ? "Capacity" : "Limit", value });
  return [
    ...(series.Requests ? requestCharts(series.Requests) : []),
    {
      title: "CPU", note: `100 % is ${cpus === 1 ? "one core" : plural(cpus, "core")}`, emptyText, minimumTop: 0.01,
      lines: [{ label: "Used", values: series.CPUs.map((value) => (value === null ? null : value / cpus)), color: "first" }],
      format: (value) => `${formatNumber(value * 100)} %`, limit: limit(series.LimitCPUs && series.LimitCPUs / cpus),
    },
    {
      title: "Memory", emptyText, minimumTop: 2 ** 20, isBinary: true, format: formatBytes, limit: limit(series.LimitMemoryBytes),
      lines: [{ label: "Used", values: series.MemoryBytes, color: "first" }],
    },
    {
      title: "Network", emptyText, minimumTop: 1024, isBinary: true, format: (value) => `${formatBytes(value)}/s`,
      lines: [
        { label: "Received", values: series.ReceivedBytesPerSecond, color: "first" },
        { label: "Sent", values: series.SentBytesPerSecond, color: "second" },
      ],
    },
  ];
}

/**
 * @param {NonNullable<UsageSeriesResponse["Requests"]>} requests
 * @returns {ChartDefinition[]}
 */
const requestCharts = (requests) => [
  {
    title: "Requests", note: "through the reverse proxy", emptyText: "No readings in this period.", minimumTop: 0.1,
    format: (value) => `${value > 0 && value < 0.01 ? "< 0.01" : formatNumber(value)}/s`,
    lines: [{ label: "All", values: requests.PerSecond, color: "first" }, { label: "Errors", values: requests.ErrorsPerSecond, color: "error" }],
  },
  {
    title: "Latency", note: "to the first byte, estimated", emptyText: "No task responded to a request in this period.", minimumTop: 0.002,
    format: formatLatency,
    lines: [
      { label: "p50", values: requests.P50Seconds, color: "first" },
      { label: "p95", values: requests.P95Seconds, color: "second" },
      { label: "p99", values: requests.P99Seconds, color: "third" },
    ],
  },
];

/**
 * Describes a chart for readers who cannot see it.
 * @param {ChartDefinition} chart
 */
export function summarize({ title, lines, format, limit }) {
  const sentences = lines.map(({ label, values }) => {
    const measured = measuredValues(values), average = measured.reduce((sum, value) => sum + value, 0) / measured.length;
    return `${label}: latest ${format(measured.at(-1) ?? 0)}, average ${format(average || 0)}, highest ${format(Math.max(0, ...measured))}.`;
  });
  return [`${title}.`, ...sentences, ...(limit ? [`${limit.label}: ${format(limit.value)}.`] : [])].join(" ");
}
