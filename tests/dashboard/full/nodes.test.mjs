// Changes to a node, which disturb the other tests' services while they last.

import assert from "node:assert/strict";

import { IMAGE, browserTest, createAccount, deployStack, openDashboard, screenshot, swarm, until } from "../support.mjs";

const HOST = "host-2";

browserTest("an operator removes a label, and follows a drain until the node is empty", async (t) => {
  await swarm("node", "update", "--label-add", "swarm.ssh=ssh://root@host-2", "--label-add", "note=<b>1", HOST);
  t.after(() => swarm("node", "update", "--availability", "active", "--label-rm", "swarm.ssh", "--label-rm", "note", HOST));
  const page = await openDashboard(t, `#/nodes/${HOST}`, { token: await createAccount(t, "nodes-operator", "operator") });
  const dialog = page.getByRole("dialog"), confirm = (name) => dialog.getByRole("button", { name, exact: true }).click();

  await page.getByText("note=<b>1", { exact: true }).waitFor();
  await page.getByRole("button", { name: "Add label" }).click();
  await dialog.getByLabel("Key").fill("swarm.ssh");
  await dialog.getByRole("alert").filter({ hasText: "admin" }).waitFor();
  await dialog.getByLabel("Key").fill("rack");
  await dialog.getByLabel("Value").fill("row 1");
  await dialog.getByText(`swarm node update '--label-add=rack=row 1' ${HOST}`).waitFor();
  await confirm("Add label");
  await page.getByText("rack=row 1", { exact: true }).waitFor();
  assert.equal(await page.getByRole("button", { name: "Remove the label swarm.ssh" }).count(), 0);

  const service = (deploy) => `{image: ${IMAGE}, command: sleep inf, stop_signal: SIGKILL, deploy: ${deploy}}`;
  await deployStack(t, "nodes-drain", `
    services:
      racked: ${service("{placement: {constraints: ['node.labels.rack == row 1']}}")}
      budgeted: ${service(`{placement: {constraints: [node.hostname == ${HOST}]}, labels: {swarm.disruption.min-available: '1'}}`)}`);
  await page.getByRole("button", { name: "Remove the label rack" }).click();
  await dialog.getByRole("row", { name: /nodes-drain_racked\.1 nowhere to go/ }).waitFor();
  assert.equal(await dialog.getByText("budgeted").count(), 0);
  await confirm("Remove label");

  await page.getByRole("button", { name: "Drain" }).click();
  await dialog.getByRole("row", { name: /nodes-drain_budgeted\.1 cannot stop/ }).waitFor();
  await confirm("Drain");
  await page.getByRole("status").filter({ hasText: /^1 task left/ }).waitFor();
  await page.getByRole("group", { name: "Tasks of the drain" }).getByText(/never allows a task to stop/).waitFor();
  await screenshot(page, "node-draining");
  await swarm("service", "update", "--detach", "--label-rm", "swarm.disruption.min-available", "nodes-drain_budgeted");
  await page.getByText(`${HOST} is drained`).waitFor();
  await page.getByRole("row", { name: /nodes-drain_budgeted\.1 nowhere to go/ }).waitFor();
  await screenshot(page, "node-drained");

  await page.getByRole("button", { name: "Activate" }).click();
  await dialog.getByRole("row", { name: /nodes-drain_budgeted\.1 starts here/ }).waitFor();
  await confirm("Activate");
  await page.getByRole("button", { name: "Pause" }).click();
  await confirm("Pause");
  await page.getByText("This node is paused").waitFor();
  assert.equal(await swarm("node", "inspect", "--format", "{{.Spec.Availability}}", HOST), "pause");
});

browserTest("the page of a service that waits for a node has one notice, which names the node", async (t) => {
  await deployStack(t, "nodes-wait", `
    services:
      db: {image: ${IMAGE}, command: sleep inf, stop_signal: SIGKILL, volumes: [data:/data], deploy: {placement: {constraints: [node.hostname == ${HOST}]}}}
    volumes: {data: {}}`);
  t.after(async () => {
    await swarm("node", "update", "--availability", "active", HOST);
    await until("the volume is removed", () => swarm("volume", "rm", "nodes-wait_data").catch(() => false));
  });
  await swarm("node", "update", "--availability", "drain", HOST);
  const page = await openDashboard(t, "#/services/nodes-wait_db");
  await page.getByRole("region", { name: "Causes" }).getByText(/waits for its volume nodes-wait_data/).waitFor();
  const notices = await page.locator("#content .notice").allInnerTexts();
  assert.equal(notices.length, 1, notices.join("\n"));
  assert.match(notices[0], new RegExp(`^${HOST} is drained`));
});
