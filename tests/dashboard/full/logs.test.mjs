// The log viewer with a thousand lines a second, and with the containers of failed tasks.

import assert from "node:assert/strict";
import { assertConsecutive, downloadedTexts, stackFile } from "../logs-support.mjs";
import { IMAGE, browserTest, createAccount, deployStack, openDashboard, swarm, until, visit } from "../support.mjs";

const texts = (page) => page.locator(".log-row .log-text").allTextContents();

/** Returns what a reader would notice if it changed: the selection, and the rows with their positions. */
const readersView = (page) => page.evaluate(() => ({
  selection: String(getSelection()),
  rows: [...document.querySelectorAll(".log-row")].map((row) => [row.lastChild.textContent, row.getBoundingClientRect().top]),
}));
const hasNewLines = (page, count) => page.waitForFunction(
  (least) => parseInt(document.querySelector(".log-jump")?.textContent.replaceAll(",", "")) >= least, count,
);

browserTest("a thousand lines a second, a lost connection and a full buffer do not move the reader's place", async (t) => {
  // Each line counts several times towards the buffer's capacity once the file /long exists.
  const script = `n=0; while sleep 0.2; do
    pad=$(test -e /long && printf %2000s); seq $((n + 1)) $((n + 250)) | sed "s/$/$pad/"; n=$((n + 250)); done`;
  const [page] = await Promise.all([openDashboard(t), deployStack(t, "logs-fast", stackFile({ count: script }))]);
  await page.evaluate(() => {
    window.WebSocket = class extends WebSocket {
      constructor(url, protocols) {
        super(url, protocols);
        if (String(url).includes("/logs")) window.logSocket = this;
      }
    };
  });
  await visit(page, "#/services/logs-fast_count/logs");
  await page.locator(".log-row").nth(100).waitFor({ state: "attached" });
  await page.getByRole("log").hover();
  await page.mouse.wheel(0, -300);
  await hasNewLines(page, 250);
  const { x, y } = await page.getByRole("log").boundingBox();
  await page.mouse.move(x + 600, y + 100);
  await page.mouse.down();
  await page.mouse.move(x + 600, y + 200);
  await page.mouse.up();
  const before = await readersView(page);
  assert.match(before.selection, /^\w+ \d+ [\d:.]+ logs-fast_count\.1 \d+$/m, "a row is copied as one line");
  assert.ok(before.rows.length <= 600);

  await page.evaluate(() => window.logSocket.close());
  await hasNewLines(page, 3000);
  assert.deepEqual(await readersView(page), before);
  await swarm("exec", "logs-fast_count.1", "touch", "/long");
  await page.getByText("The buffer is full").waitFor();
  await swarm("exec", "logs-fast_count.1", "rm", "/long");
  assert.deepEqual(await readersView(page), before);
  const loaded = await downloadedTexts(page);
  assertConsecutive(loaded);

  await page.getByRole("log").press("End");
  await page.getByText("Following").waitFor();
  await page.waitForFunction((last) => Number(document.querySelector(".log-row:last-child .log-text")?.textContent) > last, Number(loaded.at(-1)));
  assertConsecutive(await texts(page));
});

browserTest("a stack's viewer gets the init containers and sidecars of failed tasks, and of tasks that start later", async (t) => {
  await deployStack(t, "logs-pod", `
services:
  app:
    image: ${IMAGE}
    command: [sh, -c, "echo crashed; sleep 1; exit 1"]
    depends_on: {migrate: {condition: service_completed_successfully}}
    deploy: {restart_policy: {delay: 1s, max_attempts: 1}}
  migrate: {image: ${IMAGE}, network_mode: "service:app", command: echo migrated}
  shipper: {image: ${IMAGE}, network_mode: "service:app", stop_signal: SIGKILL, command: [sh, -c, "echo shipping; sleep inf"]}
`, "--detach");
  const token = await createAccount(t, "logs-reader", "viewer", "--stack", "logs-pod");
  const page = await openDashboard(t, "#/stacks/logs-pod/logs", { token });
  const showsTasks = async (count) => {
    await until(`the lines of ${count} tasks`, async () => (await texts(page)).length >= 3 * count);
    assert.deepEqual((await texts(page)).sort(), ["crashed", "migrated", "shipping"].flatMap((text) => Array(count).fill(text)));
  };
  await showsTasks(2);
  await until("both tasks have failed", async () => (await swarm("service", "ps", "logs-pod_app")).match(/Failed/g)?.length === 2);
  await page.reload();
  await showsTasks(2);
  await swarm("service", "update", "--detach", "--force", "--restart-condition", "none", "logs-pod_app");
  await showsTasks(3);
  assert.equal(await page.getByRole("link", { name: "app.1/migrate" }).count(), 3);
});
