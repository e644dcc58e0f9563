// A stack that was deployed from a folder is edited, deployed and rolled back in the browser, by a deployer of that stack.

import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { IMAGE, accessibilityProblems, browserTest, createAccount, editorText, fileEditor, openDashboard, screenshot, swarm, visit } from "./support.mjs";

const STACK = "stacks-edit";
const FILE = `services:
  web:
    image: ${IMAGE}
    command: httpd -f -h /www
    stop_signal: SIGKILL
    env_file: web.env
    environment: {VERSION: "\${VERSION:-1}", GREETING: hello}
    secrets: [key]
    volumes: [./static:/www:ro, ./web.conf:/etc/web.conf]
    deploy:
      update_config: {monitor: 100ms}
      resources: {limits: {memory: "\${MEMORY:-32M}"}}
secrets: {key: {file: ./key}}
`;

browserTest("one line of a stack is changed without its folder, and rolled back", async (t) => {
  const folder = mkdtempSync(join(tmpdir(), "stack-")), path = join(folder, "compose.yml");
  t.after(() => swarm("stack", "rm", STACK).finally(() => rmSync(folder, { recursive: true })));
  t.after(() => swarm("stack", "env", "rm", STACK, "MEMORY").catch(() => {}));
  mkdirSync(join(folder, "static"));
  const files = { "compose.yml": FILE, ".env": "VERSION=7\nMEMORY=48M", "web.env": "LEVEL=debug", key: "key", "web.conf": "on", "static/index.html": "shop" };
  for (const [name, text] of Object.entries(files)) writeFileSync(join(folder, name), text);
  const fromFolder = (verb) => swarm("stack", verb, "--resolve-image", "never", "--relative-paths", "upload", "-c", path, STACK);
  await fromFolder("deploy");
  const token = await createAccount(t, "stacks-editor", "deployer", "--stack", STACK);
  const page = await openDashboard(t, `#/stacks/${STACK}/file`, { token });
  const editor = fileEditor(page), dialog = page.getByRole("dialog"), plan = page.getByRole("button", { name: "Plan" });

  const edited = FILE.replace("hello", "<b>welcome</b>");
  await editor.fill(edited);
  await page.reload();
  assert.equal(await editorText(page), edited);
  await plan.click();
  await page.getByRole("button", { name: "Line 12" }).waitFor();
  await screenshot(page, "stack-missing-variable");
  assert.deepEqual(await accessibilityProblems(page), []);
  await page.getByLabel("Value of MEMORY").fill("48M");
  await plan.click();
  await dialog.getByText("Kept as deployed").waitFor();
  assert.equal(await dialog.getByLabel(`Changes of ${STACK}_web`).textContent(), "- Env.GREETING: hello\n+ Env.GREETING: <b>welcome</b>\n");
  await screenshot(page, "stack-plan");
  await dialog.getByRole("button", { name: "Deploy" }).click();
  await dialog.getByText("is deployed").waitFor();
  await screenshot(page, "stack-deployed");
  await dialog.getByRole("button", { name: "Close" }).click();
  writeFileSync(path, edited);
  assert.match(await fromFolder("plan"), /nothing to do/);

  await visit(page, `#/stacks/${STACK}/history/2`);
  await page.getByText("+ Env.GREETING").waitFor();
  await page.locator(".facts").getByText("stacks-editor").waitFor();
  await screenshot(page, "stack-deploy");
  await visit(page, `#/stacks/${STACK}/history`);
  await page.getByRole("button", { name: "Roll back to #1" }).click();
  await dialog.getByText("+ Env.GREETING: hello").waitFor();
  await dialog.getByRole("button", { name: "Roll back" }).click();
  await dialog.getByText("is back at deploy #1").waitFor();
  writeFileSync(path, FILE);
  assert.match(await fromFolder("plan"), /nothing to do/);
});
