// The task page and its terminal with sidecars, failures, floods and revoked accounts.

import assert from "node:assert/strict";

import { browserTest, createAccount, deployStack, dialogRemoved, IMAGE, openDashboard, screenshot, swarm, until, visit } from "../support.mjs";
import { connect, enter, processes, shows } from "../terminal-support.mjs";

// In the main container, `bash` is a script that runs busybox's shell. The sidecar has no shell.
const STACK = `
services:
  app:
    image: ${IMAGE}
    command: [sh, -c, "printf '#!/bin/sh\\\\nexec sh \\"$$@\\"\\\\n' >/bin/bash; chmod +x /bin/bash; exec sleep inf"]
    stop_signal: SIGKILL
    volumes: [/scratch]
    healthcheck: {test: [CMD, echo, "<b>fine</b>"], interval: 5s}
    deploy: {placement: {constraints: [node.hostname == host-2]}}
  bare:
    image: ${IMAGE}
    command: [sh, -c, "rm /bin/sh; exec sleep inf"]
    stop_signal: SIGKILL
    network_mode: service:app
`;

/** Confirms one of the page's actions, and returns the command that its dialog shows. */
async function act(page, label) {
  await page.getByRole("button", { name: label, exact: true }).click();
  const dialog = page.getByRole("dialog"), command = await dialog.locator(".command-line code").innerText();
  await dialog.getByRole("button", { name: label, exact: true }).click();
  await dialogRemoved(page);
  return command;
}

browserTest("a terminal chooses its container and shell, survives floods, and says why it ends", async (t) => {
  await deployStack(t, "task-full", STACK);
  const page = await openDashboard(t, "#/tasks/task-full_app.1");
  await page.getByRole("row", { name: /Health check.*passing/ }).getByText("<b>fine</b>", { exact: true }).waitFor();
  await page.getByRole("row", { name: /bare.*sidecar.*running/ }).waitFor();
  await screenshot(page, "task-sidecar");

  await page.getByRole("link", { name: "Terminal" }).click();
  await page.getByLabel("Container").selectOption("bare");
  await page.getByRole("button", { name: "Connect" }).click();
  await page.getByText("neither bash nor sh").waitFor();
  await page.getByLabel("Container").selectOption("");
  await connect(page, "bash");

  // Both directions exceed the flow control window, and the terminal echoes the input meanwhile.
  await enter(page, "seq 200000; echo ready-$((1 + 1)); wc -c");
  await shows(page, "ready-2");
  await page.frames()[1].evaluate(() => window.terminal.paste(`${"x".repeat(99)}\n`.repeat(8000)));
  await page.keyboard.press("Control+D");
  await shows(page, "800000");

  await page.getByRole("link", { name: "Logs" }).click();
  await page.getByRole("link", { name: "Terminal" }).click();
  await shows(page, "800000");
  await screenshot(page, "task-terminal");
  assert.equal(await act(page, "Restart"), "swarm service restart task-full_app.1");
  await page.getByText("The task has stopped").waitFor();
});

browserTest("a terminal ends when its account is disabled, and a viewer gets none", async (t) => {
  await deployStack(t, "task-revoked", STACK);
  const address = "#/tasks/task-revoked_app.1/terminal";
  const viewer = await openDashboard(t, address, { token: await createAccount(t, "task-viewer", "viewer") });
  await viewer.getByText("task-viewer may not run commands").waitFor();
  assert.equal(await viewer.getByRole("button", { name: /Connect|Restart|Stop/, disabled: false }).count(), 0);

  const page = await openDashboard(t, address, { token: await createAccount(t, "task-deployer", "deployer", "--exec") });
  await connect(page, "bash");
  await swarm("user", "disable", "task-deployer");
  await until("the shell is gone", async () => !(await processes("task-revoked_app.1")).some((line) => /^\S*sh\b/.test(line)));
});

browserTest("a replica is paused, stopped and started from its task's page", async (t) => {
  await deployStack(t, "task-actions", STACK);
  const id = await swarm("service", "ps", "--quiet", "--no-trunc", "task-actions_app");
  const page = await openDashboard(t, `#/tasks/${id}`), state = (text) => page.locator(".page-header .badge", { hasText: text }).waitFor();
  for (const [label, outcome] of [["Pause", "paused"], ["Resume", "running"], ["Stop", "shutdown"]]) {
    await act(page, label);
    await state(outcome);
  }
  await act(page, "Start");
  await page.getByRole("link", { name: "Open the current task" }).click();
  await state("running");
  await swarm("stack", "rm", "task-actions");
  await page.getByText("does not exist any more").waitFor();
});

browserTest("a crash is described in words", async (t) => {
  await deployStack(t, "task-crash", `
services:
  app:
    image: ${IMAGE}
    command: [sh, -c, "echo last words; sh -c 'kill -SEGV $$$$'; exit $$?"]
    deploy: {restart_policy: {condition: none}}
`, "--detach");
  const page = await openDashboard(t);
  await visit(page, "#/tasks/task-crash_app.1");
  await page.locator(".notice", { hasText: "ended by SIGSEGV (segmentation fault), exit code 139" }).getByText("last words").waitFor();
});
