// The log viewer and the last output of a task: search, the address, and hostile text.

import assert from "node:assert/strict";
import { assertConsecutive, downloadedTexts, stackFile } from "./logs-support.mjs";
import { accessibilityProblems, browserTest, deployStack, openDashboard, overflowsHorizontally, swarm, visit } from "./support.mjs";

const showsExactly = (page, expected) => page.waitForFunction(
  (wanted) => JSON.stringify([...document.querySelectorAll(".log-row .log-text")].map((it) => it.textContent)) === wanted,
  JSON.stringify(expected),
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
  await page.getByLabel("Wrap").uncheck();
  for (const colorScheme of ["light", "dark"]) {
    await page.emulateMedia({ colorScheme });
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

  await visit(page, "#/stacks/logs-text/logs?service=logs-text_many");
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

browserTest("the overview shows the last output of a crashing service", async (t) => {
  const page = await openDashboard(t);
  await page.getByRole("group", { name: "Last output" }).getByText("fatal: DATABASE_URL is not set").waitFor();
});
