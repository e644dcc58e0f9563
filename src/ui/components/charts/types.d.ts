/** One value for each step of a series; `null` where nothing was measured. */
export type SeriesValues = (number | null)[];

/** A deployment or update of a service. `At` is in Unix seconds. */
export interface SeriesChange { At: number; Text: string }

/** The response to `GET /x/v1/usage/series`. */
export interface UsageSeries {
  Times: number[];
  StepSeconds: number;
  CPUs: SeriesValues;
  MemoryBytes: SeriesValues;
  ReceivedBytesPerSecond: SeriesValues;
  SentBytesPerSecond: SeriesValues;
  Requests: Record<"PerSecond" | "ErrorsPerSecond" | "P50Seconds" | "P95Seconds" | "P99Seconds", SeriesValues> | null;
  LimitCPUs: number | null;
  LimitMemoryBytes: number | null;
  Changes: SeriesChange[];
  Silent: string[];
}

export type SubjectKind = "service" | "task" | "node";

export interface ChartLine {
  label: string;
  values: SeriesValues;
  /** The suffix of a class `chart-color-…` in charts.css. */
  color: "first" | "second" | "third" | "error";
}

export interface ChartDefinition {
  title: string;
  /** Explains the unit. */
  note?: string;
  lines: ChartLine[];
  format: (value: number) => string;
  /** The smallest top of the value axis, so that noise does not look like load. */
  minimumTop: number;
  /** Whether the ticks of the value axis are powers of two. */
  isBinary?: boolean;
  limit?: { label: string; value: number };
  /** Shown in place of a chart without values. */
  emptyText: string;
}
