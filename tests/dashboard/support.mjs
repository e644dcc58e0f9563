// What the dashboard's tests share: a running lab with the stacks in fixture/, `swarm dashboard`, and Chromium.
//
// scripts/dashboard/test.sh runs the tests beside the lab's hosts. With DASHBOARD_FILES=src/pure/ui, the browser gets scripts and styles
// from that folder in place of those in the program, so that a change to them needs no build.

import assert from "node:assert/strict";
import { execFile, execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

const require = createRequire(import.meta.url);
const { chromium } = require("playwright-core");
const { SWARM_BIN, DASHBOARD_FILES, DASHBOARD_SCREENSHOTS } = process.env;
const TIMEOUT_MS = 60000;

/** The image of the fixture's services: busybox. */
export const IMAGE = "swarm/test";
/** The API port of the lab's first manager. */
export const MANAGER_URL = "https://10.99.0.1:2376";

/** Runs `swarm` as root at the first manager's socket, and returns its output. The last argument may be `{ input }`. */
export async function swarm(...args) {
  const { input = "" } = typeof args.at(-1) === "object" ? args.pop() : {};
  const running = promisify(execFile)(SWARM_BIN, args);
  running.child.stdin.on("error", () => {}).end(input);
  return (await running).stdout.trim();
}

/** Runs scripts/lab.sh. */
export const lab = (...args) => promisify(execFile)(new URL("../../scripts/lab.sh", import.meta.url).pathname, args.map(String));

/** Gives the lab's first host a stand-in for an official image such as postgres:17, unless it has it. */
export async function importImage(name) {
  assert(process.env.DASHBOARD_IMAGES.split(" ").includes(name.split(":")[0]), `add ${name} to scripts/dashboard/test.sh`);
  await lab("exec", 1, "docker", "-H", "unix:///run/docker.sock", "image", "inspect", name)
    .catch(() => promisify(execFile)(new URL("../e2e/examples/images.sh", import.meta.url).pathname, [name], { maxBuffer: Infinity }));
}

/** Waits until `check` returns something truthy, and returns that. */
export async function until(what, check) {
  for (const deadline = Date.now() + TIMEOUT_MS; Date.now() < deadline; await sleep(200)) {
    const result = await check();
    if (result) return result;
  }
  throw new Error(`did not come true: ${what}`);
}

/** Deploys a stack from the text of its file, and removes it at the end of the test. */
export async function deployStack(t, name, file, ...flags) {
  t.after(() => swarm("stack", "rm", name).catch(() => {}));
  await swarm("stack", "deploy", "--resolve-image", "never", "--compose-file", "-", ...flags, name, { input: file });
}

/** Creates an account with the arguments of `swarm grant`, removes it at the end of the test, and returns its token. */
export async function createAccount(t, name, ...grant) {
  // A person's account would also get a file with a private key in the working directory.
  await swarm("user", "add", "--program", name);
  t.after(() => swarm("user", "rm", name).catch(() => {}));
  await swarm("grant", name, ...grant);
  return swarm("token", "create", name);
}

let browser;

/** Closes the browser. Test files that use `browserTest` need not call it. */
export const closeBrowser = async () => (await browser)?.close();

/** Opens a browser profile whose script errors and violations of the content security policy are collected in `problems`. */
export async function newContext(problems, options = {}) {
  browser ??= chromium.launch({
    executablePath: execFileSync("sh", ["-c", "command -v chromium-headless-shell || command -v chromium"]).toString().trim(),
    args: ["--ignore-certificate-errors", "--no-proxy-server"],
  });
  const context = await (await browser).newContext({ viewport: { width: 1400, height: 900 }, ignoreHTTPSErrors: true, ...options });
  context.setDefaultTimeout(TIMEOUT_MS);
  context.on("weberror", (error) => problems.push(error.error().stack));
  context.on("console", (message) => {
    // Refused requests are logged too, and the page handles them.
    if (message.type() === "error" && !/^Failed to load resource|^WebSocket connection/.test(message.text())) problems.push(message.text());
  });
  if (DASHBOARD_FILES) await context.route(/\/ui\/.*\.(js|css|svg)$/, serveFromFolder);
  return context;
}

function serveFromFolder(route) {
  const name = new URL(route.request().url()).pathname.slice("/ui/".length);
  return route.fulfill({ path: join(DASHBOARD_FILES, name) }).catch(() => route.abort());
}

/** Starts `swarm dashboard`, and returns its process and its single-use URL. */
export async function startDashboard(...globalFlags) {
  const child = spawn(SWARM_BIN, [...globalFlags, "dashboard", "--no-browser"], { stdio: ["ignore", "pipe", "ignore"] });
  const [url] = await once(createInterface(child.stdout), "line", { signal: AbortSignal.timeout(TIMEOUT_MS) });
  return { child, url };
}

/**
 * Opens the dashboard, and returns its Playwright page: as root through `swarm dashboard`, or with `token` at the manager's login.
 * The other options are those of Playwright's contexts. A script error or a policy violation fails the test. A failed test
 * reports the text of its pages.
 */
export async function openDashboard(t, address = "#/", { token, ...options } = {}) {
  const problems = [];
  const context = await newContext(problems, options);
  const dashboard = token ? null : await startDashboard();
  t.after(async () => {
    for (const frame of t.error ? context.pages().flatMap((tab) => tab.frames()) : []) {
      t.diagnostic(`${frame.url()} shows:\n${await frame.locator("body").innerText().catch(String)}`);
    }
    await context.unrouteAll({ behavior: "ignoreErrors" });
    await context.close();
    dashboard?.child.kill();
    assert.deepEqual(problems, []);
  });
  const page = await context.newPage();
  await page.goto(dashboard?.url ?? `${MANAGER_URL}/ui/`);
  if (token) {
    await page.getByLabel("Token").fill(token);
    await page.keyboard.press("Enter");
  }
  await page.locator("#content").waitFor();
  await visit(page, address);
  return page;
}

/** Goes to an address such as `#/nodes`, and waits until its page has loaded its data. */
export async function visit(page, address) {
  await page.evaluate((hash) => new Promise((resolve) => {
    location.hash = hash;
    setTimeout(() => requestAnimationFrame(resolve));
  }), address);
  await page.waitForFunction(() => document.querySelector("#content h1") && !document.querySelector("#content .loading"));
}

/** Returns the serious and critical findings of axe-core on the page. */
export async function accessibilityProblems(page) {
  if (!await page.evaluate(() => "axe" in window)) await page.evaluate(readFileSync(require.resolve("axe-core/axe.min.js"), "utf8"));
  const { violations } = await page.evaluate(() => window.axe.run({ resultTypes: ["violations"], iframes: false, preload: false }));
  return violations.filter(({ impact }) => impact === "serious" || impact === "critical")
    .flatMap(({ id, nodes }) => nodes.slice(0, 3).map((node) => `${id}: ${node.html.slice(0, 160)}: ${node.failureSummary}`));
}

export const button = (scope, name) => scope.getByRole("button", { name, exact: true });

/** Waits until the dialog has left the document. It is hidden before that, and from then on `getByRole` does not find it. */
export const dialogRemoved = (page) => page.locator("dialog").waitFor({ state: "detached" });

/** The editor of the page's first stack file. `fill` selects by keyboard, since Playwright's own selects only the visible lines. */
export const fileEditor = (page) => Object.assign(page.locator(".file-text-area").first().getByRole("textbox").first(), {
  async fill(text) {
    await this.press("Control+a");
    await page.keyboard.insertText(text);
  },
});

/** Returns the text in the editor of a short file. Of a long one, only the visible lines are on the page. */
export async function editorText(page) {
  await fileEditor(page).waitFor();
  return (await fileEditor(page).locator(".cm-line").allTextContents()).join("\n");
}

/** Whether the page is wider than its window. */
export const overflowsHorizontally = (page) => page.evaluate(() => document.documentElement.scrollWidth > innerWidth);

/** Saves a picture of the page if DASHBOARD_SCREENSHOTS names a folder. */
export async function screenshot(page, name) {
  if (DASHBOARD_SCREENSHOTS) await page.screenshot({ path: join(DASHBOARD_SCREENSHOTS, `${name.replace(/\W+/g, "-")}.png`), fullPage: true });
}

/** Checks the page, or its open dialog, in light on a desktop and in dark at 390 px: it is accessible, and nothing overflows. */
export async function checkView(page, name) {
  const viewport = page.viewportSize();
  for (const [colorScheme, width] of [["dark", 390], ["light", viewport.width]]) {
    await page.emulateMedia({ colorScheme, reducedMotion: "reduce" });
    await page.setViewportSize({ ...viewport, width });
    const problems = await accessibilityProblems(page);
    await screenshot(page, `${name}-${colorScheme}`);
    assert.deepEqual(problems, [], `${name}, ${colorScheme}`);
    const dialogOverflows = await page.evaluate(() => [...document.querySelectorAll("dialog[open]")].some((it) => it.scrollWidth > it.clientWidth));
    assert.ok(!dialogOverflows && !await overflowsHorizontally(page), `${name} overflows at ${width} px`);
  }
}

let closesBrowser = false;

/** Declares a test, and closes the browser after the file's last one. */
export function browserTest(name, run) {
  if (!closesBrowser) after(closeBrowser);
  closesBrowser = true;
  return test(name, run);
}
