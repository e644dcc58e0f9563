import type { LogEvent } from "../../api-types.js";

/** A line of a container's log. Times have a fixed width, so they can be compared as text. */
export type LogLine = Extract<LogEvent, { Event: "line" }>;
export type BacklogEnd = Extract<LogEvent, { Event: "backlog-end" }>;
export type LogNotice = Extract<LogEvent, { Event: "node-unreachable" | "output-missing" | "too-many-tasks" }>;

/** The parameters of `GET /x/v1/logs` that select lines. Times are Unix seconds with an optional fraction. */
export interface LogQuery {
  stack?: string;
  service?: string;
  task?: string;
  search?: string;
  stream?: string;
  since?: string;
  until?: string;
}

/** A part of a line whose characters all have the same CSS classes. */
export interface StyledText {
  text: string;
  classes: string;
}

/** The stack, service or task whose logs a viewer shows, by name or ID. */
export type LogTarget = Pick<LogQuery, "stack" | "service" | "task">;
