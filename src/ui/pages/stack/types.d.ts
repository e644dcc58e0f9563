// The responses that the pages of stacks read. This file is not served.

/** A deploy in `GET /x/v1/stacks/{name}/history`. */
export interface Deploy {
  Number: number;
  Author: string;
  StartedAt: string;
  FinishedAt: string | null;
  Source: { Kind: "command-line" | "dashboard" | "git" | "rollback" | "taken-over" | "external"; Url?: string; Commit?: string; To?: number | null };
  Changes: { Created: string[]; Updated: string[]; Removed: string[]; Omitted: number };
  Outcome: "running" | "succeeded" | "failed" | "rolled-back" | "interrupted" | "unknown";
  Reason: string;
  IsApplying: boolean;
  HasFiles: boolean;
}

/** A deploy in `GET /x/v1/deploys`. */
export interface RecentDeploy extends Deploy {
  Stack: string;
}

/** The response of `GET /x/v1/stacks/{name}/history`. */
export interface StackHistory {
  /** The deploys, oldest first. */
  Deploys: Deploy[];
  /** The deploy whose files describe the stack now. */
  FilesOf: number | null;
}

export interface StackFile {
  Name: string;
  Text: string;
}

/** A deploy of files. A variable that is `null` is left unset on purpose. */
export interface FileChange {
  Kind: "deploy";
  Files: StackFile[];
  Variables: Record<string, string | null>;
  Prune: boolean;
  KeepImageTags: boolean;
}

/** The body of `POST /x/v1/stacks/{name}/plan`. */
export type StackChange = FileChange | { Kind: "rollback"; To: number } | { Kind: "remove" };

export interface ObjectChange {
  Kind: string;
  Name: string;
  Action: "create" | "update" | "restart" | "remove" | "keep";
  Changes: { Field: string; From: string | null; To: string | null }[];
  Notes: string[];
}

export interface FileMessage {
  Text: string;
  File: string | null;
  Line: number | null;
}

export interface StackVariable {
  Name: string;
  Source: "request" | "deployed" | "unset" | "missing";
  Value: string | null;
}

/** The response of `POST /x/v1/stacks/{name}/plan`. */
export interface StackPlan {
  Fingerprint: string | null;
  Objects: ObjectChange[];
  StoresFiles: boolean;
  Orphans: string[];
  UnmountedVolumes: string[];
  Kept: { Kind: "build" | "path" | "secret" | "config" | "env-file"; Name: string }[];
  Variables: StackVariable[];
  Warnings: FileMessage[];
  Errors: FileMessage[];
}

/** A line of the response of `POST /x/v1/stacks/{name}/apply`. */
export type StackJobEvent =
  | { Event: "output" | "note"; Text: string }
  | { Event: "progress"; Services: [name: string, status: string][] }
  | { Event: "succeeded" | "outdated" }
  | { Event: "failed"; Error: string };

/** A git source in `GET /x/v1/git-sources`. */
export interface GitSource {
  Stack: string;
  State: string;
  Denial: string | null;
  Spec: { Url: string; Branch?: string | null };
  Status: {
    Paused: string | null;
    FetchError: string | null;
    Running: { Commit: string } | null;
    Finished: { Commit: string; Error: string | null; Output: string } | null;
  };
}

/** A route in `GET /x/v1/routes`. */
export interface SiteRoute {
  Service: string;
  Addresses: string[];
  HTTPS: boolean;
}
