// The login at a manager, and the end of a session. tests/e2e/provider.rs logs in through an OIDC provider.

import assert from "node:assert/strict";

import { accessibilityProblems, browserTest, createAccount, openDashboard, screenshot, swarm } from "./support.mjs";

browserTest("a viewer can use no action, and is logged out with the reason when the account is disabled", async (t) => {
  const token = await createAccount(t, "server-anna", "viewer", "--stack", "shop");
  const page = await openDashboard(t, "#/services/shop_web", { token });
  await page.getByRole("heading", { level: 1, name: "shop_web" }).waitFor();
  const actions = page.locator('#content button[aria-haspopup="dialog"]:not([aria-disabled])');
  await page.getByRole("button", { name: "Restart", disabled: true }).waitFor();
  assert.equal(await actions.count(), 0);

  await swarm("grant", "server-anna", "deployer", "--stack", "shop");
  await actions.first().waitFor();

  await swarm("user", "disable", "server-anna");
  await page.getByRole("heading", { name: "Log in to swarm" }).waitFor();
  await page.getByRole("alert").getByText("server-anna is disabled").waitFor();
  assert.doesNotMatch(await page.locator("body").textContent() + await page.title(), /shop_web/);
  assert.deepEqual(await accessibilityProblems(page), []);
  await screenshot(page, "session ended");
});
