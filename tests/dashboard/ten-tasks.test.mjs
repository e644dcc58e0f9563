// An operator's ten most common tasks. Each starts at the overview and takes at most three clicks.

import assert from "node:assert/strict";

import { browserTest, fileEditor, openDashboard, visit } from "./support.mjs";

const MAX_CLICKS = 3;

const content = (page) => page.locator("#content");
const menu = (name) => (page) => page.getByRole("navigation", { name: "Main" }).getByRole("link", { name });
const tab = (name) => (page) => page.getByRole("navigation", { name: "Views" }).getByRole("link", { name });
const link = (name) => (page) => content(page).getByRole("link", { name });
const button = (name) => (page) => content(page).getByRole("button", { name, exact: true });
const text = (pattern) => (page) => content(page).getByText(pattern);
const dialog = (pattern) => (page) => page.getByRole("dialog").getByText(pattern);
const web = link(/^shop_web(?![.\w])/);

/** The clicks of each task, and what the operator then sees. */
const TASKS = {
  "is anything wrong?": [[], text(/keeps exiting|non-zero exit/)],
  "read a crashing service's last output": [[link("Last output")], (page) => page.getByRole("log").getByText("DATABASE_URL is not set")],
  "read the logs of a stack": [[menu("Stacks"), link(/^shop$/), tab("Logs")], text("processed order")],
  "why does it not start?": [[link("Find out why")], text("node.labels.gpu")],
  "watch a deploy": [[link("shop #1")], text("shop_web")],
  "go back to an earlier deploy": [[menu("Stacks"), link(/^shop$/), tab("History")], link(/#1/)],
  "restart": [[web, button("Restart")], dialog("swarm service")],
  "scale": [[web, button("Scale")], dialog("swarm service scale shop_web=")],
  "run a job": [[link(/^shop_report/), button("Run now")], dialog("swarm service run shop_report")],
  "change the image or a variable": [[web, button("Edit")], dialog("swarm service update")],
  "change the file": [[menu("Stacks"), link(/^shop$/), tab("File")], fileEditor],
  "what uses CPU and memory?": [[web, tab("Metrics")], text("Memory")],
  "what uses the disk?": [[link("host-1")], text(/Disk/)],
  "open a shell": [[link("shop_web.1"), tab("Terminal"), button("Connect")], text("connected to sh")],
  "what changed, and who did it?": [[menu("Activity"), tab("Audit log")], text("root")],
  "drain a node": [[link("host-3"), button("Drain")], dialog("swarm node drain host-3")],
  "check certificates": [[menu("Routes")], text("shop.test")],
  "check backups": [[menu("Volumes"), link("shop_data")], text(/backup/i)],
};

browserTest("the common tasks take at most three clicks", async (t) => {
  const page = await openDashboard(t);
  for (const [name, [clicks, result]] of Object.entries(TASKS)) {
    await t.test(name, async () => {
      assert.ok(clicks.length <= MAX_CLICKS);
      await page.keyboard.press("Escape");
      await visit(page, "#/");
      for (const target of clicks) await target(page).first().click();
      await result(page).first().waitFor();
    });
  }
});
