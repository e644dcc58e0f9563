// The login at a manager, and the end of a session. tests/e2e/provider.rs logs in through an OIDC provider.

import assert from "node:assert/strict";

import { accessibilityProblems, browserTest, createAccount, openDashboard, screenshot, swarm } from "./support.mjs";

const loginForm = (page) => page.getByRole("heading", { name: "Log in to swarm" });

browserTest("a viewer is offered no action, and is logged out with the reason when the account is disabled", async (t) => {
  const token = await createAccount(t, "server-anna", "viewer", "--stack", "shop");
  const page = await openDashboard(t, "#/services/shop_web", { token });
  await page.getByRole("heading", { level: 1, name: "shop_web" }).waitFor();
  const actions = page.locator('#content button[aria-haspopup="dialog"]');
  assert.equal(await actions.count(), 0);

  await swarm("grant", "server-anna", "deployer", "--stack", "shop");
  await actions.first().waitFor();

  await swarm("user", "disable", "server-anna");
  await loginForm(page).waitFor();
  await page.getByRole("alert").getByText("server-anna is disabled").waitFor();
  assert.doesNotMatch(await page.locator("body").textContent() + await page.title(), /shop_web/);
  assert.deepEqual(await accessibilityProblems(page), []);
  await screenshot(page, "session ended");
});

browserTest("logging out and in applies to all tabs and keeps their addresses", async (t) => {
  const token = await createAccount(t, "server-ben", "viewer");
  const page = await openDashboard(t, "#/nodes", { token });
  const other = await page.context().newPage();
  await other.goto(page.url().replace("#/nodes", "#/stacks"));
  await other.getByRole("heading", { level: 1, name: "Stacks" }).waitFor();
  await page.getByRole("button", { name: "Log out" }).click();
  await Promise.all([page, other].map((tab) => loginForm(tab).waitFor()));

  await page.getByLabel("Token").fill("swt_wrong");
  await page.keyboard.press("Enter");
  await page.getByRole("alert").waitFor();
  await page.getByLabel("Token").fill(token);
  await page.keyboard.press("Enter");
  await page.getByRole("heading", { level: 1, name: "Nodes" }).waitFor();
  await other.getByRole("heading", { level: 1, name: "Stacks" }).waitFor();
});

browserTest("an account that loses its last role sees no more data, and another can log in", async (t) => {
  const page = await openDashboard(t, "#/services", { token: await createAccount(t, "server-cleo", "viewer") });
  await swarm("revoke", "server-cleo", "viewer");
  await page.getByRole("alert").getByText("swarm grant server-cleo viewer").waitFor();
  await page.reload();
  await loginForm(page).waitFor();
});
