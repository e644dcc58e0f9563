// The log viewer and the last output of a task: search, the address, hostile text, and a thousand lines a second.

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { IMAGE, accessibilityProblems, browserTest, deployStack, openDashboard, overflowsHorizontally, swarm, visit } from "./support.mjs";

/** Returns a stack file with a service for each shell script. */
const stackFile = (scripts) => JSON.stringify({
  services: Object.fromEntries(Object.entries(scripts).map(([name, script]) =>
    [name, { image: IMAGE, stop_signal: "SIGKILL", command: ["sh", "-c", script.replaceAll("$", "$$$$")] }])),
});
const texts = (page) => page.locator(".log-row .log-text").allTextContents();
const showsExactly = (page, expected) => page.waitForFunction(
  (wanted) => JSON.stringify([...document.querySelectorAll(".log-row .log-text")].map((it) => it.textContent)) === wanted,
  JSON.stringify(expected),
);
const assertConsecutive = (numbers) => assert.deepEqual(numbers.map(Number), numbers.map((_, index) => Number(numbers[0]) + index));

async function downloadedTexts(page) {
  const [download] = await Promise.all([page.waitForEvent("download"), page.getByRole("button", { name: "Download" }).click()]);
  return (await readFile(await download.path(), "utf8")).trimEnd().split("\n").map((line) => line.split(" | ")[1]);
}

/** Returns what a reader would notice if it changed: the selection, and the rows with their positions. */
const readersView = (page) => page.evaluate(() => ({
  selection: String(getSelection()),
  rows: [...document.querySelectorAll(".log-row")].map((row) => [row.lastChild.textContent, row.getBoundingClientRect().top]),
}));
const hasNewLines = (page, count) => page.waitForFunction(
  (least) => parseInt(document.querySelector(".log-jump")?.textContent.replaceAll(",", "")) >= least, count,
);

browserTest("hostile text stays text, and searches and filters are kept in the address", async (t) => {
  const hostile = String.raw`
    printf '<img src=x onerror=alert(1)>\n'
    for colour in 30 31 32 33 34 35 36 37 '33;43' '38;5;208' '38;2;0;0;90'; do printf "\033[$colour""mc\033[0m"; done; echo
    printf '\033]0;title\007\033[2J\033[8mshown\b\r\342\200\256 \377\n'
    head -c 40000 /dev/zero | tr '\0' x; echo
    printf 'Dis\033[1mk (full)\n' >&2; sleep inf`;
  const [page] = await Promise.all([
    openDashboard(t),
    deployStack(t, "logs-text", stackFile({ odd: hostile, many: "echo 'Disk (FULL)'; seq 700; sleep inf" })),
  ]);
  await visit(page, "#/stacks/logs-text/logs?service=logs-text_odd&stream=stdout");
  await showsExactly(page, ["<img src=x onerror=alert(1)>", "c".repeat(11), "shown␈␍<U+202E> \ufffd", `${"x".repeat(16384)} … (truncated)`]);
  assert.equal(await page.locator(".log-rows img").count(), 0);
  assert.equal(await page.locator(".log-rows .ansi-red").count(), 1);
  for (const colorScheme of ["light", "dark"]) {
    await page.emulateMedia({ colorScheme });
    await page.getByLabel("Wrap").uncheck();
    assert.deepEqual(await accessibilityProblems(page), []);
  }

  await page.getByLabel("Service", { exact: true }).selectOption("");
  await page.getByRole("log").press("/");
  await page.keyboard.type("k (full");
  await showsExactly(page, ["Disk (FULL)"]);
  await page.getByLabel("Stream").selectOption("");
  await page.reload();
  await page.locator(".log-stderr mark").waitFor();
  assert.deepEqual((await page.locator(".log-rows mark").allTextContents()).sort(), ["k (FULL", "k (full"]);
  assert.equal(new URL(page.url()).hash, "#/stacks/logs-text/logs?wrap=false&search=k+%28full");
  assert.equal(await page.locator(".log-viewer .command-line").textContent(), String.raw`swarm stack logs --follow --grep '(?i)k \(full' logs-text`);
  assert.match(await swarm("stack", "logs", "--grep", String.raw`(?i)k \(full`, "logs-text"), /Disk \(FULL\)/);

  await visit(page, "#/services/logs-text_many/logs");
  await page.getByText("500 lines").waitFor();
  await page.getByRole("log").press("Home");
  await page.getByRole("button", { name: "Load older lines" }).press("Enter");
  await page.getByText("701 lines").waitFor();
  const [first, ...numbers] = await downloadedTexts(page);
  assert.equal(first, "Disk (FULL)");
  assertConsecutive(numbers);
  await page.setViewportSize({ width: 400, height: 800 });
  assert.equal(await overflowsHorizontally(page), false);
});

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
  assert.notEqual(before.selection, "");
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

browserTest("the overview shows the last output of a crashing service", async (t) => {
  const page = await openDashboard(t);
  await page.getByRole("group", { name: "Last output" }).getByText("fatal: DATABASE_URL is not set").waitFor();
});
