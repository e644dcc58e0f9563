// The types that the dashboard's modules share, for `tsc --checkJs`. Those of the API are in api-types.d.ts. Neither is served.

import type { ClusterOverviewNode, ClusterOverviewService, ClusterOverviewTask } from "./api-types.js";

// The rows of `GET /x/v1/map`, each with its key in the stream.
export type ClusterNode = ClusterOverviewNode & { ID: string };
export type Service = ClusterOverviewService & {
  ID: string;
  /** The cluster may have no leader, and nodes stop this service's tasks when they reach no leader. */
  MayBeStopped?: boolean;
};
export type Task = ClusterOverviewTask & { ID: string };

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
