// The messages of `GET /x/v1/logs`, as `src/api_types/logs.rs` defines them.

/** A line of a container's log. Times have a fixed width, so they can be compared as text. */
export interface LogLine {
  Event: "line";
  Time: string;
  Service: string;
  Task: string;
  Slot: number | null;
  Node: string;
  Container: string;
  Stream: "stdout" | "stderr";
  Text: string;
  Truncated?: boolean;
}

export interface BacklogEnd {
  Event: "backlog-end";
  HasOlder: boolean;
  ScanLimit: number;
}

export type LogNotice =
  | { Event: "node-unreachable"; Node: string; Message: string }
  | { Event: "output-missing"; Task: string; Node: string; Message: string }
  | { Event: "too-many-tasks"; Message: string };

export type LogEvent =
  | LogLine
  | BacklogEnd
  | LogNotice
  | { Event: "node-reachable"; Node: string }
  | { Event: "end"; Message: string }
  | { Event: "heartbeat" };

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
