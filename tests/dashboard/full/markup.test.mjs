// Markup in a stack's name is shown as text, and external services appear beside the nodes.

import assert from "node:assert/strict";

import { browserTest, IMAGE, openDashboard, swarm, visit } from "../support.mjs";

browserTest("markup in a stack's name stays text in lists, on its page and in the palette", async (t) => {
  const stack = "server<script>document.title = 'theirs'</script> \"&' مرحبا";
  t.after(() => swarm("service", "rm", "server-markup"));
  await swarm("service", "create", "--detach", "--no-resolve-image", "--replicas", "0", "--name", "server-markup",
    "--label", `com.docker.stack.namespace=${stack}`, IMAGE);
  const page = await openDashboard(t);
  for (const address of ["#/services", "#/stacks"]) {
    await visit(page, address);
    await page.locator("#content").getByRole("link", { name: stack, exact: true }).first().waitFor();
  }
  await page.keyboard.press("Control+k");
  await page.getByRole("combobox", { name: "Search" }).fill("<script>");
  await page.getByRole("option", { name: stack, selected: true }).click();
  await page.getByRole("heading", { level: 1, name: stack }).waitFor();
  assert.equal(await page.locator("body script").count(), 0);
});

browserTest("the task map shows the endpoints of an external service", async (t) => {
  t.after(() => swarm("service", "rm", "server-printer"));
  await swarm("service", "register", "server-printer", "--address", "10.99.0.2:8090");
  const page = await openDashboard(t);
  await page.getByRole("group", { name: "External endpoints" }).getByRole("link", { name: "10.99.0.2:8090" }).waitFor();
});
