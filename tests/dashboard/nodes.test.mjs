// The pages of nodes and volumes. full/nodes.test.mjs has the tests that change a node.

import assert from "node:assert/strict";
import { mkdtempSync, readdirSync, rmSync } from "node:fs";
import { join } from "node:path";

import { IMAGE, accessibilityProblems, browserTest, createAccount, deployStack, openDashboard, screenshot, swarm, until, visit } from "./support.mjs";

browserTest("a node's page shows its resources, and the plan of a drain changes nothing", async (t) => {
  const host = await swarm("volume", "ls", "--filter", "name=shop_data", "--filter", "copy=current", "--format", "{{.Node}}");
  const page = await openDashboard(t, "#/nodes");
  await page.getByRole("row", { name: /leader/ }).getByRole("progressbar", { name: /^Disk of/ }).waitFor();
  assert.doesNotMatch(await page.locator("#content").innerText(), /SWMTKN/);

  await visit(page, `#/nodes/${await swarm("node", "inspect", "--format", "{{.ID}}", host)}`);
  assert.equal(await page.getByRole("heading", { level: 1 }).innerText(), host);
  await page.getByText(/^Disk: .*engine/).waitFor();
  await page.getByRole("link", { name: "shop_data" }).waitFor();

  await page.getByRole("button", { name: "Drain" }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByRole("row", { name: /shop_db\.1 down with its volume/ }).waitFor();
  await dialog.getByText(`swarm node drain --move-volumes ${host}`).waitFor();
  assert.deepEqual(await accessibilityProblems(page), []);
  await screenshot(page, "node-drain-plan");
  await dialog.getByRole("button", { name: "Cancel" }).click();
  assert.equal(await swarm("node", "inspect", "--format", "{{.Spec.Availability}}", host), "active");
});

browserTest("a deployer backs up a volume once an admin has named a location, and sees a failure", async (t) => {
  const directory = mkdtempSync(join(process.env.LAB_STATE, "backups-")), blocked = "/dev/null/backups";
  await deployStack(t, "nodes-data", `
    services:
      db: {image: ${IMAGE}, command: [sh, -c, "echo rows >/data/rows; exec sleep inf"], stop_signal: SIGKILL, volumes: [data:/data]}
    volumes: {data: {}}`);
  t.after(async () => {
    await swarm("stack", "limit", "nodes-data", "--backup-location", "none");
    await until("the volume is removed", () => swarm("volume", "rm", "nodes-data_data").catch(() => false));
    rmSync(directory, { recursive: true });
  });
  const token = await createAccount(t, "nodes-deployer", "deployer", "--stack", "nodes-data");
  const page = await openDashboard(t, "#/volumes", { token });
  assert.doesNotMatch(await page.locator("#content").innerText(), /shop_data|Cluster backups/);
  await page.getByRole("link", { name: "nodes-data_data" }).click();
  await page.getByText("This volume has no scheduled backups.").waitFor();
  await page.getByRole("button", { name: "Back up now" }).press("Enter");
  await page.getByText(/no backup location is set/).waitFor();

  await swarm("stack", "limit", "nodes-data", "--backup-location", directory, "--backup-location", blocked);
  await page.reload();
  await page.getByRole("button", { name: "Back up now" }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByLabel("Destination").selectOption(blocked);
  await dialog.getByRole("button", { name: "Back up" }).click();
  await dialog.getByRole("alert").filter({ hasText: blocked }).waitFor();

  await dialog.getByLabel("Destination").selectOption(directory);
  await dialog.getByRole("button", { name: "Back up" }).click();
  await dialog.getByText(/written; checksum only/).waitFor();
  await screenshot(page, "volume-backed-up");
  await dialog.getByRole("button", { name: "Close" }).click();
  await page.getByRole("group", { name: "Backups", exact: true }).getByText(readdirSync(directory)[0]).waitFor();
});
