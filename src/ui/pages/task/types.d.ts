// The responses that the task page reads. src/api_types/tasks.rs and terminal.rs describe their fields.

export interface ExitStatus {
  Code: number;
  OutOfMemory: boolean;
  Description: string;
}

export interface TaskSummary {
  ID: string;
  State: string;
  Live: boolean;
  Paused: boolean;
  CreatedAt: string;
  ChangedAt: string;
  NodeID: string | null;
  Node: string | null;
  Version: number;
  Error: string;
  Eviction: string | null;
  Exit: ExitStatus | null;
}

export type CheckState = "waiting" | "passing" | "failing" | "inactive";
export type TaskAction = "start" | "restart" | "pause" | "unpause" | "stop";

export interface ContainerSpec {
  Name: string;
  Role: "main" | "init" | "sidecar";
  Image: string;
  MemoryLimit: number;
  Mounts: { Type: string; Source: string; Volume: string | null; Target: string; ReadOnly: boolean }[];
}

/** The response of `GET /x/v1/tasks/{id}`. */
export interface TaskDetails extends TaskSummary {
  Name: string;
  ServiceID: string;
  Service: string;
  Stack: string;
  DesiredState: string;
  Outdated: boolean;
  CrashLoop: string | null;
  Restarts: number;
  StartsAt: string | null;
  Addresses: { Network: string; Address: string }[];
  Devices: { Kind: string; Name: string; Container?: string }[];
  Ports: { Protocol: string; TargetPort: number; PublishedPort?: number }[];
  Containers: ContainerSpec[];
  Probes: { Kind: string; Definition: string; State: CheckState; Reason: string }[];
  History: TaskSummary[];
  Actions: TaskAction[];
  TerminalDenial: string | null;
}

/** An item of `GET /x/v1/tasks/{id}/containers`. */
export interface ContainerState {
  Name: string;
  State: string;
  StartedAt: string | null;
  Exit: ExitStatus | null;
  HealthCheck: { Command: string; State: CheckState; CheckedAt: string | null; ExitCode: number | null; Output: string } | null;
}

export interface TerminalEnd {
  Reason: string;
  Message: string;
}

export type TerminalEvent =
  | { Event: "started"; Shell: string; Window: number }
  | { Event: "acknowledge"; Bytes: number }
  | { Event: "heartbeat" }
  | ({ Event: "ended" } & TerminalEnd);
