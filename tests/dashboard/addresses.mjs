import { swarm } from "./support.mjs";

/** Returns an address for each view of the dashboard, with the objects of the fixture. */
export async function everyAddress() {
  const [task] = (await swarm("service", "ps", "--quiet", "--no-trunc", "--filter", "desired-state=running", "shop_web")).split("\n");
  const views = (base, ...tabs) => [base, ...tabs.map((tab) => `${base}/${tab}`)];
  return [
    "#/",
    ...views("#/stacks", "broken"),
    ...views("#/stacks/shop", "logs", "variables", "domains", "file", "history", "history/1", "settings"),
    "#/new-stack",
    "#/new-stack?from=git",
    ...views("#/services", "broken_api", "broken_trainer", "shop_report/runs"),
    ...views("#/services/shop_web", "logs", "metrics", "terminal", "configuration"),
    ...views(`#/tasks/${task}`, "terminal"),
    "#/routes",
    ...views("#/volumes", "shop_data"),
    ...views("#/secrets", "shop_db-password"),
    "#/configs",
    ...views("#/nodes", "host-1"),
    ...views("#/activity", "audit"),
    "#/notifications",
    "#/access",
  ];
}
