// The history of requests and usage, from real traffic through the reverse proxies of several nodes.

import assert from "node:assert/strict";
import { get } from "node:http";

import { browserTest, deployStack, IMAGE, openDashboard, screenshot, swarm, until } from "../support.mjs";

const request = (node) => new Promise((resolve) => {
  get({ host: `10.99.0.${node}`, headers: { host: "history.charts.test" }, agent: false }, (response) => resolve(response.resume().statusCode))
    .on("error", () => resolve(0));
});

browserTest("requests, errors and deploys appear in the charts, and stay there when the tasks are gone", async (t) => {
  await deployStack(t, "charts-history", `
services:
  web:
    image: ${IMAGE}
    command: httpd -f -h /etc
    stop_signal: SIGKILL
    deploy:
      labels: {swarm.route: "http://history.charts.test", swarm.route.port: 80}
`);
  const page = await openDashboard(t, "#/services/charts-history_web/metrics");
  const summary = async (title) => (await page.locator(`.chart-plot[aria-label^="${title}."]`).evaluateAll((all) => all[0]?.ariaLabel)) ?? "";
  const sendUntil = (what, title, pattern) => until(what, async () => {
    await Promise.all([1, 2, 3].map(request));
    return pattern.test(await summary(title));
  });
  await sendUntil("requests have a latency", "Latency", /p95: .* highest [\d.]+ ms/);
  assert.match(await summary("Requests"), /Errors: latest 0\/s, average 0\/s, highest 0\/s/);
  assert.match(await page.getByRole("list", { name: "Changes marked in the charts" }).textContent(), /Deploy \d+/);

  await swarm("service", "scale", "--detach", "charts-history_web=0");
  await sendUntil("unanswered requests count as errors", "Requests", /Errors: latest [1-9]/);
  assert.match(await summary("Memory"), /highest [\d.,]+ [KM]iB/);
  await screenshot(page, "charts-history");
});
