// The charts of services and nodes, and the routes page.

import assert from "node:assert/strict";

import { accessibilityProblems, browserTest, deployStack, IMAGE, openDashboard, screenshot, until, visit } from "./support.mjs";

const chart = (page, title) => page.getByRole("img", { name: new RegExp(`^${title}\\. `) });

browserTest("charts share a cursor, keep their range in the address, and follow the window's width", async (t) => {
  const page = await openDashboard(t, "#/services/shop_web/metrics");
  const memory = chart(page, "Memory");
  await memory.locator("canvas").waitFor();
  assert.match(await memory.getAttribute("aria-label"), /Used: latest [\d.,]+ [KM]iB.* Limit: 192 MiB\./);
  await screenshot(page, "charts");

  await memory.press("ArrowLeft");
  await chart(page, "CPU").locator(".u-cursor-x:not(.u-off)").waitFor({ state: "attached" });
  assert.doesNotMatch(await page.locator(".chart-time").textContent(), /averages/);
  assert.deepEqual(await accessibilityProblems(page), []);

  await page.getByRole("radio", { name: "6 h" }).check();
  await page.getByText("averages over 2 min").waitFor();
  assert.match(page.url(), /range=6h/);

  await page.getByRole("radio", { name: "15 min" }).check();
  await page.setViewportSize({ width: 400, height: 800 });
  await until("the chart fits the window", async () => (await memory.locator("canvas").boundingBox())?.width < 400);
});

browserTest("the routes page lists a route without tasks first, and names an invalid label", async (t) => {
  await deployStack(t, "charts", `
services:
  off:
    image: ${IMAGE}
    deploy:
      replicas: 0
      labels: {swarm.route: "http://z.charts.test", swarm.route.port: 80, traefik.http.routers.a.rule: "Host(\`a.charts.test\`)",
        traefik.http.routers.a.middlewares: absent, traefik.http.services.a.loadbalancer.server.port: 80}
`, "--detach");
  const page = await openDashboard(t, "#/routes");
  await page.locator(".notice", { hasText: "charts_off: a route is not served" }).waitFor();
  const rows = await page.locator("tbody tr").allTextContents();
  const [off, shop] = ["z.charts.test", "shop.test"].map((address) => rows.findIndex((row) => row.startsWith(address)));
  assert.ok(off >= 0 && off < shop, rows.join("\n"));
  assert.match(rows[off], /No task is ready/);
  assert.equal(await page.getByRole("link", { name: "shop.test", exact: true }).getAttribute("href"), "http://shop.test");
  assert.deepEqual(await accessibilityProblems(page), []);
  await screenshot(page, "routes");

  await visit(page, "#/routes?filter=shop_web");
  assert.equal(await page.locator("tbody tr").count(), 1);
});
