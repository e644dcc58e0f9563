// The types that the dashboard's modules share, for `tsc --checkJs`. Of the API's responses, only the fields that the dashboard
// reads are listed. This file is not served.

/** A node in `GET /x/v1/map`. */
export interface ClusterNode {
  Name: string;
  State: string;
  Availability: string;
  Manager: boolean;
  NanoCPUs: number;
  MemoryBytes: number;
}

/** A service in `GET /x/v1/map`. */
export interface Service {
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
  /** The endpoints of an external service. */
  Instances: { Address: string; Health: string; Message: string }[];
}

/** A task in `GET /x/v1/map`, or an endpoint of an external service, which is rendered like a task. */
export interface Task {
  Service: string;
  State: string;
  Error: string;
  Node?: string | null;
  Slot?: number | null;
  Live?: boolean;
  Paused?: boolean;
  /** The address of the endpoint; absent for real tasks. */
  ExternalAddress?: string;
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

/** The response of `GET /x/v1/status`. */
export interface ClusterStatus {
  Verdict: string;
  Well?: boolean;
  /** `Leader` is the leader's address, or `true` for an account that may not read the status. */
  Raft?: { Leader: string | boolean | null } | null;
  Alarms: { Name: string; Subject: string; Severity: string; Since: string; Text: string }[];
  Cluster?: {
    Hints?: { Service: string; Text: string }[];
    Behind?: { Service: string; Reason: string }[];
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
}

/** Request counts of the last minute. `Statuses` has one count for each class of status codes, from 1xx to 5xx. */
export interface RequestCounts {
  Requests: number;
  Statuses: number[];
}

/** A route of the reverse proxy in `GET /x/v1/routes`. */
export interface Route {
  Addresses: string[];
  Services: { Name: string; Share: number | null; LastMinute: RequestCounts & { MeanMicroseconds: number } }[];
  /** The requests to which no task responded. */
  Unanswered: RequestCounts;
  Certificate: { Until: string | null; State: string; Error: string | null } | null;
}

/** The response of `GET /x/v1/me`. */
export interface Account {
  Name: string;
  Grants: { Role: string; Stack?: string | null; Label?: string | null }[];
}

/** The payload of each kind of event that a data source reports. */
export interface Events {
  map: MapUpdate;
  status: ClusterStatus;
  /** The connection to the cluster has failed. */
  lost: { Error: string };
  /** There is no session, or it has ended. */
  signedOut: null;
  usage: { Nodes?: UsageSeries[]; Tasks?: UsageSeries[] };
  links: { Links: Link[] };
  routes: { Routes: Route[] };
}

/** A callback that receives the events of a data source. */
export type Listener = <Kind extends keyof Events>(kind: Kind, payload: Events[Kind]) => void;

/** A change to a service. `sure` is set once the user has confirmed it. */
export type Action = ({ action: "scale"; replicas: number } | { action: "restart" | "rollback" }) & { sure?: boolean };

/** An action with the ID of its service: the body of `POST /act`. */
export type ActionRequest = Action & { service: string };

/** The attributes of an HTML element. `true` sets an empty attribute, and `false` or `null` sets none. */
export type Attributes = Record<string, string | number | boolean | null | undefined | EventListener>;

/** A child of an HTML element. `false`, `null`, `undefined` and the empty string are skipped. */
export type Child = Node | string | false | null | undefined;

/** A function that creates an HTML element. */
export type ElementFactory = <Tag extends keyof HTMLElementTagNameMap>(
  tag: Tag, attributes?: Attributes, ...children: Child[]
) => HTMLElementTagNameMap[Tag];
