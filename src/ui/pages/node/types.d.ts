// The responses below /x/v1/nodes. This file is not served.

import type { Alarm } from "../../types.js";

export interface CpuAndMemory {
  NanoCPUs: number;
  MemoryBytes: number;
}

/** The file system that holds one of a node's data directories. */
export interface NodeDisk {
  Kind: "engine" | "volumes" | "daemon" | null;
  Path: string;
  SizeBytes: number;
  FreeBytes: number;
}

/** A node in `GET /x/v1/nodes`. */
export interface NodeSummary {
  ID: string;
  Name: string;
  Role: string;
  Leader: boolean;
  State: string;
  Availability: string;
  Addr: string | null;
  Release: string;
  RunningTasks: number;
  Capacity: CpuAndMemory;
  Reserved: CpuAndMemory;
  Used: CpuAndMemory | null;
  Disks: NodeDisk[];
  Alarms: Alarm[];
}

/** The response of `GET /x/v1/nodes/NODE`. */
export interface NodeDetails extends NodeSummary {
  Joined: string;
  StateSince: string | null;
  Platform: string;
  EngineVersion: string;
  Labels: Record<string, string>;
  MayUpdate: boolean;
  RemovableLabels: string[];
}

/** The body of `POST /x/v1/nodes/NODE/update`. */
export interface NodeUpdate {
  Availability?: string;
  AddLabels?: Record<string, string>;
  RemoveLabels?: string[];
}

export type RelocationOutcome =
  "blocked" | "unschedulable" | "waits-for-volume" | "waits-for-budget" | "waits-for-replacement" | "stopping" | "stops" | "moves" | "starts" | "stays";

/** What happens to one task when its node is drained or otherwise updated. */
export interface TaskRelocation {
  Task: string;
  TaskID: string | null;
  Outcome: RelocationOutcome;
  Destination: string | null;
  Reason: string;
}

/** The response of `GET /x/v1/nodes/NODE/drain`. */
export interface DrainProgress {
  Tasks: TaskRelocation[];
  Completion: string | null;
}
