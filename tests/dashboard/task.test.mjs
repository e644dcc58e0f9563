// The task map, the connection graph and the task page, with the stacks of the fixture.

import assert from "node:assert/strict";

import { browserTest, openDashboard, visit } from "./support.mjs";

browserTest("the map and the graph lead to tasks and services", async (t) => {
  const page = await openDashboard(t, "#/");
  const cell = page.getByRole("link", { name: "shop_web.1: running" });
  await cell.hover();
  await page.locator(".task-map-caption", { hasText: "shop_web.1" }).waitFor();
  assert.deepEqual((await page.locator(".task-cell.highlighted").allInnerTexts()).sort(), ["shop_web.1", "shop_web.2", "shop_web.3"]);
  await page.getByRole("group", { name: "Tasks without a node" }).getByRole("link", { name: "broken_trainer.1" }).waitFor();

  // The tasks of a node are one tab stop.
  const cells = page.locator(".task-cells:has(.task-cell + .task-cell)").first().locator(".task-cell");
  await cells.first().focus();
  await page.keyboard.press("ArrowRight");
  assert.deepEqual((await cells.evaluateAll((all) => all.map((it) => it.tabIndex === 0 && it === document.activeElement))).slice(0, 2), [false, true]);
  await page.keyboard.press("Tab");
  assert.equal(await cells.evaluateAll((all) => all.includes(document.activeElement)), false);

  // The database gets no connection from shop_web, only a depends_on.
  const left = async (name) => (await page.locator(".graph-drawing .graph-box", { hasText: name }).boundingBox()).x;
  const columns = [await left("shop.test"), await left("shop_web"), await left("shop_db")];
  assert.deepEqual(columns, [...new Set(columns)].sort((a, b) => a - b));
  await page.locator(".graph-box", { hasText: "shop_db" }).click();
  await page.getByRole("heading", { name: "shop_db", level: 1 }).waitFor();

  await visit(page, "#/");
  await cell.click();
  await page.getByRole("row", { name: /Readiness probe.*passing/ }).waitFor();
});

browserTest("a task's page explains a crash, a wait and a removal", async (t) => {
  const page = await openDashboard(t, "#/tasks/broken_api.1");
  await page.locator(".notice", { hasText: "exit code 3" }).getByText("fatal: DATABASE_URL is not set").waitFor();
  await visit(page, "#/tasks/broken_trainer.1");
  await page.locator(".notice", { hasText: "waiting for a node" }).getByText("constraint").waitFor();
  await visit(page, "#/tasks/shop_web.99");
  await page.getByRole("link", { name: "See the current tasks of shop_web" }).waitFor();
});
