// The table of pages, by the first segment of their address. A page's modules are loaded when it is first shown.

/** @import { IconName } from "../components/icon.js" */
/** @import { Children, PageProps } from "../types.js" */

/** @typedef {() => Promise<{ default: (props: PageProps) => Children }>} PageLoader */

/**
 * @typedef {object} Section
 * @property {string} segment
 * @property {PageLoader} [list] The page at `#/segment`.
 * @property {PageLoader} [item] The page at `#/segment/NAME`; by default the same.
 * @property {{ label: string, icon: IconName, group?: string }} [navigation]
 * @property {string} [parent] The segment of the navigation entry that is marked in place of its own.
 */

/** @type {Section[]} */
export const SECTIONS = [
  { segment: "", navigation: { label: "Overview", icon: "overview" }, list: () => import("./overview/page.js") },
  {
    segment: "stacks", navigation: { label: "Stacks", icon: "stack", group: "Applications" },
    list: () => import("./stack/list.js"), item: () => import("./stack/page.js"),
  },
  { segment: "new-stack", parent: "stacks", list: () => import("./stack/new.js") },
  {
    segment: "services", navigation: { label: "Services", icon: "service" },
    list: () => import("./service/list.js"), item: () => import("./service/page.js"),
  },
  { segment: "tasks", parent: "services", item: () => import("./task/page.js") },
  { segment: "routes", navigation: { label: "Routes", icon: "route" }, list: () => import("./routes/page.js") },
  {
    segment: "volumes", navigation: { label: "Volumes", icon: "volume" },
    list: () => import("./volume/list.js"), item: () => import("./volume/page.js"),
  },
  { segment: "secrets", navigation: { label: "Secrets", icon: "secret" }, list: () => import("./secrets-and-configs/secrets.js") },
  { segment: "configs", navigation: { label: "Configs", icon: "config" }, list: () => import("./secrets-and-configs/configs.js") },
  {
    segment: "nodes", navigation: { label: "Nodes", icon: "node", group: "Cluster" },
    list: () => import("./node/list.js"), item: () => import("./node/page.js"),
  },
  { segment: "activity", navigation: { label: "Activity", icon: "activity" }, list: () => import("./activity/page.js") },
  { segment: "notifications", navigation: { label: "Notifications", icon: "notification" }, list: () => import("./notifications/page.js") },
  { segment: "access", navigation: { label: "Access", icon: "access" }, list: () => import("./access/page.js") },
];
