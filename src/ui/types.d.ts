// The types that the dashboard's modules share, for `tsc --checkJs`. Of the API's responses, only the fields that the dashboard
// reads are listed. This file is not served.

/** A node in `GET /x/v1/map`. */
export interface ClusterNode {
  /** The key of the row in the stream. */
  ID: string;
  Name: string;
  Addr: string | null;
  Labels: Record<string, string>;
  State: string;
  Availability: string;
  Manager: boolean;
  NanoCPUs: number;
  MemoryBytes: number;
}

/** A service in `GET /x/v1/map`. */
export interface Service {
  /** The key of the row in the stream. */
  ID: string;
  Allowed?: ServicePermission[];
  Name: string;
  Mode: string;
  Replicas: number | null;
  /** The image, or the addresses of an external service. */
  Image: string;
  Running: number;
  Wanted: number;
  /** The completed and the total number of tasks of a job. */
  Completed: [number, number] | null;
  Progress?: string;
  Reason: string;
  Failing?: boolean;
  Update: string | null;
  Message: string | null;
  Ports: string[];
  Networks: string[];
  Stack: string | null;
  DependsOn?: string[];
  /** The cron expression of a cron job. */
  Schedule?: string;
  /** The name of a canary's primary service. */
  CanaryOf?: string;
  /** The endpoints of an external service. */
  Instances: { Address: string; Health: string; Message: string }[];
}

/** A task in `GET /x/v1/map`. */
export interface Task {
  /** The key of the row in the stream. */
  ID: string;
  Service: string;
  Node: string | null;
  Slot: number | null;
  State: string;
  Error: string;
  /** Whether the task is meant to run and has not ended. */
  Live: boolean;
  Paused: boolean;
  /** The time of the last status change, in milliseconds since the epoch. */
  At: number;
}

/** A line of `GET /x/v1/map`: the changed objects by ID, with `null` for removed ones. */
export interface MapUpdate {
  Revision?: number;
  /** Whether the line is a full snapshot, which replaces all known objects. */
  Whole?: boolean;
  Nodes?: Record<string, ClusterNode | null>;
  Services?: Record<string, Service | null>;
  Tasks?: Record<string, Task | null>;
}

/** An active alarm in `GET /x/v1/status`. */
export interface Alarm {
  Name: string;
  Subject: string;
  Severity: string;
  Since: string;
  Text: string;
  /** The name of the service that the alarm is about. */
  Service?: string;
}

/** The response of `GET /x/v1/status`. */
export interface ClusterStatus {
  Version: string;
  Name: string;
  Verdict: string;
  Well: boolean;
  Raft: { Leader: string | null } | null;
  Alarms: Alarm[];
  /** The scheduled backups of the cluster state, if this manager has them. */
  Backups: { Directory: string; Last: string | null; Next: string | null; Failed: string | null; Error: string } | null;
  Cluster: {
    Leader: string | null;
    Managers: { Total: number; Reachable: number; Quorum: number };
    Services: { Total: number; Behind: number };
    Hints: { Service: string; Text: string }[];
    Behind: { Service: string; Reason: string; Failing: boolean }[];
  } | null;
}

/** One sample of the resource usage of a node or task. */
export interface UsageSample {
  NanoCPUs: number;
  MemoryBytes: number;
}

/** The usage samples of a node or task, oldest first. */
export interface UsageSeries {
  ID: string;
  Usage: UsageSample[];
}

/** The number of connections between two services. `From` is absent for clients outside the cluster. */
export interface Link {
  From?: string | null;
  To: string;
  Count: number;
  /** The calls that went through the reverse proxy. */
  LastMinute?: { Requests: number; Errors: number; P50Microseconds: number; P95Microseconds: number };
}

/** The response of `GET /x/v1/usage`. */
export interface UsageResponse {
  Nodes: UsageSeries[];
  Tasks: UsageSeries[];
}

export type ClusterPermission = "see-all" | "deploy-all" | "operate" | "administer";
export type ServicePermission = "deploy" | "exec";

/** The response of `GET /x/v1/me`. */
export interface Account {
  Name: string;
  Grants: { Role: string; Stack?: string | null; Label?: string | null }[];
  Allowed?: ClusterPermission[];
  DeployableStacks?: string[];
  /** Whether the browser has logged in at a manager, and so can log out. */
  HasSession?: boolean;
}

/** The present condition of something, which selects its colour. */
export type Tone = "good" | "busy" | "warning" | "bad" | "idle";

/** Anything that can be rendered. */
export type Children = import("./vendor/preact.js").ComponentChildren;

/** The parameters of a query string. Those without a value are left out. */
export type Query = Record<string, string | number | boolean | null | undefined>;

/** The properties of a page: the decoded segments of its address after the first, such as a name and a tab. */
export interface PageProps {
  path: string[];
}
