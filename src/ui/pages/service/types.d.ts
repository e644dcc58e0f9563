// The responses that the service pages read. `src/api_types` documents their fields.

import type { Alarm } from "../../types.js";

export type ActionKind = "scale" | "restart" | "rollback" | "stop" | "start" | "update" | "run" | "set-canary-share" | "promote-canary"
  | "abort-canary" | "remove";

/** The response of `GET /x/v1/services/{id}`. */
export interface ServiceDetail {
  ID: string;
  Name: string;
  Version: number;
  CreatedAt: string;
  Actions: ActionKind[];
  Replicas: number | null;
  Condition: { Problem: string | null; Alarms: Alarm[]; Hints: string[]; FailedTasks: string[] };
  Rollout: { State: string; Message: string; StartedAt: string | null; CompletedAt: string | null } | null;
  Tasks: ServiceTask[];
  Images: Record<number, string>;
  CurrentSpec: number;
  Ports: { Protocol: string; TargetPort: number; PublishedPort?: number; PublishMode: string }[];
  Mounts: ServiceMount[];
  Secrets: string[];
  Configs: string[];
  Dependents: string[];
  NetworkRules: string[];
  Autoscaling: Autoscaling | null;
  Canaries: Canary[];
  Cron: CronJob | null;
  Instances: { Address: string; Health: string; Message: string }[];
}

export interface ServiceTask {
  ID: string;
  Name: string;
  Node: string | null;
  State: string;
  Role: "serving" | "unscheduled" | "starting" | "paused" | "unreachable" | "ended";
  Spec: number;
  Outdated: boolean;
  Run: number | null;
  Error: string;
  ExitCode: number | null;
  ExitDescription: string | null;
  Since: string;
}

export interface ServiceMount {
  Kind: string;
  Source: string;
  Target: string;
  ReadOnly: boolean;
  /** The names of the nodes that hold each volume. */
  Volumes: Record<string, string[]>;
}

export interface Autoscaling {
  Policy: { Min: number; Max: number; CPU?: number; Memory?: number; Requests?: number; Schedules?: unknown[] };
  Message: string | null;
  ChangedAt: string | null;
}

export interface Canary {
  Name: string;
  Percent: number;
  Managed: boolean;
  Promoted: boolean;
}

export interface CronJob {
  Schedule: string | null;
  Suspended: boolean;
  Next: string | null;
  Runs: CronRun[];
}

export interface CronRun {
  Number: number;
  Due: string | null;
  Began: string | null;
  Ended: string | null;
  Error: string;
  Skipped: number;
}

export interface FieldChange {
  Field: string;
  From: string | null;
  To: string | null;
}

/** The response of `GET /x/v1/services/{id}/configuration`. */
export interface ServiceConfiguration {
  Version: number;
  Fields: Record<string, string>;
  Changes: FieldChange[] | null;
  Redacted: boolean;
}

/** The response of `POST /x/v1/services/{id}/plan`. */
export interface ServiceActionPlan {
  Version: number;
  Effects: string[];
  Warnings: string[];
  Changes: FieldChange[];
}

/** The response of `GET /x/v1/services/{id}/explain`. */
export interface PlacementExplanation {
  Waiting: { Task: string; Reason: string }[];
  Evictions: { Task: string; Node: string; Time: string; Reason: string }[];
  Nodes: NodeAssessment[];
  Ways: string[];
  DisruptionBudget?: { Replicas: number; Available: number; Required: number };
}

export interface NodeAssessment {
  Node: string;
  Tasks: string[];
  Room: number;
  Reasons: string[];
  Data: string[];
}

/** A route in `GET /x/v1/routes`. */
export interface ServiceRoute {
  Service: string;
  Addresses: string[];
  HTTPS: boolean;
  Services: { Name: string; LastMinute: { Requests: number; Statuses: number[]; MeanMicroseconds: number } }[];
}
