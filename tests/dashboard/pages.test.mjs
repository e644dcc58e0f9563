// What holds for every page: accessibility, a phone's width, the keyboard, and eight tabs at once.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";

import { everyAddress } from "./addresses.mjs";
import { accessibilityProblems, browserTest, createAccount, openDashboard, overflowsHorizontally, screenshot, swarm, visit } from "./support.mjs";

const LATE_MS = 400;

browserTest("every page is accessible in both themes and fits a phone", async (t) => {
  const page = await openDashboard(t);
  const findings = [];
  for (const [index, address] of (await everyAddress()).entries()) {
    // The themes alternate, because axe-core is slow. full/pages.test.mjs checks the other half.
    await page.emulateMedia({ colorScheme: index % 2 === 0 ? "light" : "dark" });
    await page.setViewportSize({ width: 1400, height: 900 });
    await visit(page, address);
    assert.doesNotMatch(await page.locator("#content").innerText(), /cannot be shown|Not available|Not found|undefined|NaN|\[object/, address);
    findings.push(...(await accessibilityProblems(page)).map((finding) => `${address}: ${finding}`));
    await screenshot(page, `page${address}`);
    await page.setViewportSize({ width: 400, height: 850 });
    await page.evaluate(() => new Promise((resolve) => { requestAnimationFrame(() => requestAnimationFrame(resolve)); }));
    if (await overflowsHorizontally(page)) findings.push(`${address} is wider than 400 pixels`);
  }
  assert.deepEqual(findings, []);
});

browserTest("eight tabs with logs stay live at a manager's login", async (t) => {
  const token = await createAccount(t, "eight-tabs", "viewer");
  const first = await openDashboard(t, "#/stacks/shop/logs", { token });
  const tabs = [first];
  while (tabs.length < 8) {
    const tab = await first.context().newPage();
    await tab.goto(first.url());
    await tab.getByText("processed order").first().waitFor();
    tabs.push(tab);
  }
  // A ninth request must not wait for a free connection, and a change must reach the first tab and the last.
  for (const tab of [tabs[0], tabs[7]]) await visit(tab, "#/services");
  t.after(() => swarm("service", "rm", "eighth-tab"));
  await swarm("service", "create", "--detach", "--no-resolve-image", "--name", "eighth-tab", "--replicas", "0", "swarm/test");
  for (const tab of [tabs[0], tabs[7]]) await tab.getByRole("link", { name: "eighth-tab" }).waitFor();
});

browserTest("every action on every page tells a viewer why it cannot be used", async (t) => {
  const page = await openDashboard(t, "#/", { token: await createAccount(t, "only-viewer", "viewer") });
  for (const address of await everyAddress()) {
    await visit(page, address);
    assert.deepEqual(await page.locator('#content button[aria-haspopup="dialog"]:not([aria-disabled][title])').allInnerTexts(), [], address);
  }
});

browserTest("an account for one stack learns nothing of another", async (t) => {
  const page = await openDashboard(t, "#/", { token: await createAccount(t, "only-shop", "deployer", "--stack", "shop") });
  for (const address of (await everyAddress()).filter((it) => !it.includes("broken"))) {
    await visit(page, address);
    assert.doesNotMatch(await page.locator("body").innerText(), /broken/, address);
  }
});

browserTest("the tabs of a page stay where they appear, whichever response is the last", async (t) => {
  const page = await openDashboard(t), tabs = page.getByRole("navigation", { name: "Views" });
  const requested = new Set(), moved = [];
  let late;
  await page.route(/\/x\/v1\//, async (route) => {
    const { pathname } = new URL(route.request().url());
    requested.add(pathname);
    if (pathname === late) await sleep(LATE_MS);
    await route.continue().catch(() => {});
  });
  const open = async (address) => {
    await visit(page, "#/configs");
    requested.clear();
    await page.evaluate((hash) => { location.hash = hash; }, address);
    await tabs.waitFor();
    const first = await tabs.boundingBox();
    await sleep(2 * LATE_MS);
    if ((await tabs.boundingBox()).y !== first.y) moved.push(`${address} after ${late}`);
  };
  // On a phone, the buttons of a heading take lines of their own.
  await page.setViewportSize({ width: 400, height: 850 });
  for (const address of (await everyAddress()).filter((it) => /^#\/(stacks\/shop|services\/shop_web|tasks\/\w+)$/.test(it))) {
    late = undefined;
    await open(address);
    assert.ok(requested.size > 0, address);
    for (late of [...requested]) await open(address);
  }
  assert.deepEqual(moved, []);
});
