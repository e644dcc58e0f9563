// `measure-load.mjs TASKS SECONDS`: prints how long the overview takes to draw that many tasks. Unless SECONDS is 0, it also prints the
// first manager's CPU usage over that time, without and with an open dashboard. tests/e2e/storm.rs runs it.

import assert from "node:assert/strict";
import { once } from "node:events";
import { get } from "node:http";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";

import { closeBrowser, newContext, startDashboard } from "./support.mjs";

const [tasks, seconds] = process.argv.slice(2).map(Number);
/** A browser's own start goes on for a while, and users open the page in one that is already running. */
const BROWSER_START_MS = 5000;

async function cpuSeconds() {
  const [response] = await once(get({ socketPath: process.env.SWARM_SOCKET, path: "/metrics" }), "response");
  return Number(/^process_cpu_seconds_total (.+)$/m.exec(await text(response))[1]);
}

/** Returns the manager's CPU usage, in percent of one core. */
async function cpuPercent() {
  const before = await cpuSeconds();
  await sleep(seconds * 1000);
  return ((await cpuSeconds() - before) / seconds * 100).toFixed(2);
}

/** Runs in the page, and sets `drawnAfter` to the times at which the first task and all tasks were on the screen. */
function observeDrawing(total) {
  let first;
  new MutationObserver(() => {
    const count = document.querySelectorAll(".task-cell").length;
    if (count === 0) return;
    // A timer that is set in an animation frame runs after the frame has been painted.
    requestAnimationFrame(() => setTimeout(() => {
      first ??= Math.round(performance.now());
      if (count >= total) window.drawnAfter ??= [first, Math.round(performance.now())];
    }));
  }).observe(document, { childList: true, subtree: true });
}

const alone = seconds > 0 && await cpuPercent();
const problems = [];
const { child, url } = await startDashboard();
try {
  const page = await (await newContext(problems)).newPage();
  await page.addInitScript(observeDrawing, tasks);
  await sleep(BROWSER_START_MS);
  await page.goto(url);
  const [first, all] = await (await page.waitForFunction(() => window.drawnAfter, null, { polling: 500 })).jsonValue();
  console.log(`the dashboard shows its first tasks after ${first} ms, and all ${tasks} after ${all} ms`);
  if (alone) console.log(`an idle manager takes ${alone} % of a core, ${await cpuPercent()} % with a dashboard`);
  assert.deepEqual(problems, []);
} finally {
  child.kill();
  await closeBrowser();
}
