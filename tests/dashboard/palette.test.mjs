// The command palette.

import assert from "node:assert/strict";

import { accessibilityProblems, browserTest, createAccount, openDashboard, overflowsHorizontally, screenshot, swarm } from "./support.mjs";

/** Opens the palette, types a query, and returns the results as "kind name". */
async function find(page, query) {
  if (!await page.locator("dialog.palette").count()) await page.keyboard.press("Control+k");
  await page.getByRole("combobox", { name: "Search" }).fill(query);
  await page.locator('.palette [role="listbox"][aria-busy="false"]').waitFor({ state: "attached" });
  return page.locator('.palette [role="option"]').evaluateAll((options) =>
    options.map((option) => [".palette-kind", ".palette-name"].map((part) => option.querySelector(part).textContent).join(" ")));
}

browserTest("the palette finds every kind of object and opens it by keyboard", async (t) => {
  await createAccount(t, "server-found", "viewer");
  const page = await openDashboard(t);
  assert.equal((await find(page, "shop_web"))[0], "service shop_web");
  assert.deepEqual(await accessibilityProblems(page), []);
  await screenshot(page, "palette");
  await page.keyboard.press("ArrowDown");
  assert.match(await page.getByRole("option", { selected: true }).textContent(), /shop_web/);
  await page.keyboard.press("ArrowUp");
  await page.keyboard.press("Enter");
  await page.waitForURL(/#\/services\/shop_web$/);

  const [task] = (await swarm("service", "ps", "--quiet", "--filter", "desired-state=running", "shop_web")).split("\n");
  for (const [query, expected, heading] of [
    ["nodes", /^page Nodes$/, /Nodes/], ["shop", /^stack shop$/, /shop/], ["host-2", /^node host-2$/, /host-2/], [task, /^task shop_web\./, /shop_web\./],
    ["shop_web logs", /^logs shop_web$/, /shop_web/], ["route shop", /^route shop/, /Routes/], ["volume shop", /^volume shop_/, /shop_/],
    ["secret shop", /^secret shop_/, /shop_/], ["config shop", /^config shop_/, /shop_/], ["server-found", /^account server-found$/, /server-found/],
  ]) {
    assert.match((await find(page, query))[0], expected);
    await page.keyboard.press("Enter");
    await page.locator("dialog.palette").waitFor({ state: "detached" });
    await page.getByRole("heading", { level: 1, name: heading }).waitFor();
  }

  const button = page.getByRole("banner").getByRole("button", { name: "Search" });
  await button.focus();
  await page.keyboard.press("/");
  assert.deepEqual(await find(page, "<img src=x>"), []);
  await page.keyboard.press("Escape");
  assert.ok(await button.evaluate((element) => element === document.activeElement));
});

browserTest("whole names and words rank before prefixes, substrings and abbreviations", async (t) => {
  const page = await openDashboard(t, "#/nodes");
  const rank = (entries, query) => page.evaluate(async (input) =>
    (await import("/ui/lib/search.js")).search(...input).map(({ name }) => name), [entries, query]);
  const services = ["w_e_b", "cobweb", "shop_webhook", "webapp", "shop_web", "web", "db"].map((name) => ({ kind: "service", name }));
  assert.deepEqual(await rank(services, "Web"), ["web", "shop_web", "webapp", "shop_webhook", "cobweb", "w_e_b"]);
  const ended = [{ kind: "task", name: "web.1", id: "abcdef", isFoundOnlyById: true }];
  assert.deepEqual([await rank(ended, "web"), await rank(ended, "abcd")], [[], ["web.1"]]);
});

browserTest("an account finds only what it may see, also on a narrow screen", async (t) => {
  const token = await createAccount(t, "server-shop", "viewer", "--stack", "shop");
  const page = await openDashboard(t, "#/", { token, viewport: { width: 400, height: 800 } });
  await page.getByRole("banner").getByRole("button", { name: "Search" }).click();
  assert.ok((await find(page, "shop")).includes("service shop_web"));
  assert.equal(await overflowsHorizontally(page), false);
  assert.deepEqual([await find(page, "broken"), await find(page, "server-shop")], [[], []]);
  assert.doesNotMatch(await page.locator(".palette-footer").textContent(), /cannot be read/);
});
