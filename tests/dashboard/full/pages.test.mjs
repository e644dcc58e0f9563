// The slower checks of every page: the themes that ../pages.test.mjs leaves out, and use by keyboard alone.

import assert from "node:assert/strict";

import { everyAddress } from "../addresses.mjs";
import { accessibilityProblems, browserTest, openDashboard, visit } from "../support.mjs";

const MAX_TAB_STOPS = 300;

browserTest("every page is accessible in its other theme", async (t) => {
  const page = await openDashboard(t);
  for (const [index, address] of (await everyAddress()).entries()) {
    await page.emulateMedia({ colorScheme: index % 2 === 0 ? "dark" : "light" });
    await visit(page, address);
    assert.deepEqual(await accessibilityProblems(page), [], address);
  }
});

browserTest("the Tab key reaches every control of every page, and leaves the page again", async (t) => {
  const page = await openDashboard(t);
  for (const address of await everyAddress()) {
    await visit(page, address);
    await page.evaluate(() => {
      const content = document.getElementById("content");
      // Radio buttons and the cells of the task map are groups, within which the arrow keys move. A log repeats the links
      // to its tasks on every line; the task filter and the palette lead to them.
      const isTabStop = (it) => it.checkVisibility() && !it.disabled && !it.matches('[type="radio"]:not(:checked), .task-cell, .log-source');
      window.unreached = new Set([...content.querySelectorAll("a[href], button, input, select, textarea, summary")].filter(isTabStop));
      content.addEventListener("focusin", (event) => window.unreached.delete(event.target));
      content.focus();
    });
    let stops = 0;
    do {
      await page.keyboard.press("Tab");
      stops += 1;
      assert.ok(stops < MAX_TAB_STOPS, `${address} keeps the focus`);
    } while (await page.evaluate(() => document.getElementById("content").contains(document.activeElement)));
    assert.deepEqual(await page.evaluate(() => [...window.unreached].filter((it) => it.isConnected).map((it) => it.outerHTML)), [], address);
  }
});
