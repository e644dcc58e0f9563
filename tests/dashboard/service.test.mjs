// The list of services and the page of a service, with the stacks of fixture/. full/service-actions.test.mjs makes changes.

import assert from "node:assert/strict";
import { accessibilityProblems, browserTest, createAccount, openDashboard, visit } from "./support.mjs";

browserTest("a troubled service is listed first, and its page shows the cause without another click", async (t) => {
  const page = await openDashboard(t, "#/services?stack=broken&troubled=true");
  await page.getByRole("link", { name: "broken_api" }).click();
  await page.locator(".notice").getByText("status 3").waitFor();
  await page.locator(".notice").getByText("fatal: DATABASE_URL is not set").waitFor();
  assert.deepEqual(await accessibilityProblems(page), []);

  await visit(page, "#/services/broken_trainer");
  await page.getByRole("group", { name: "Placement by node" }).getByText("node.labels.gpu").first().waitFor();

  await visit(page, "#/services");
  const names = await page.locator("tbody td:first-child a").allTextContents();
  assert.ok(names.indexOf("broken_trainer") < names.indexOf("shop_web"), names.join());
  await page.getByLabel("Only troubled").check();
  await page.getByRole("link", { name: "shop_web" }).waitFor({ state: "detached" });

  await visit(page, "#/services/shop_db");
  await page.getByRole("button", { name: "Remove" }).click();
  await page.getByRole("dialog").getByText("Volumes stay, with their data: shop_data.").waitFor();
  await page.getByRole("dialog").getByText("shop_web depends on shop_db.").waitFor();
  await page.getByRole("dialog").getByText("swarm service rm shop_db").waitFor();
});

browserTest("a viewer sees no values of variables and no actions", async (t) => {
  const token = await createAccount(t, "service-viewer", "viewer", "--stack", "shop");
  const page = await openDashboard(t, "#/services/shop_web/configuration", { token });
  assert.equal(await page.locator("dt:text-is('VERSION') + dd").textContent(), "(hidden)");
  await visit(page, "#/services/shop_web");
  await page.getByRole("link", { name: "shop_web.3" }).first().waitFor();
  assert.equal(await page.locator("#content [aria-haspopup=dialog]:not([aria-disabled])").count(), 0);
});
