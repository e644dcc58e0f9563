import type { SeriesValues } from "../../api-types.js";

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
