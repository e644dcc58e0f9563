// A shell in a task on another node, as an account with the exec grant.

import assert from "node:assert/strict";

import { browserTest, createAccount, deployStack, IMAGE, openDashboard, swarm, until } from "./support.mjs";
import { connect, enter, processes, shows } from "./terminal-support.mjs";

const STACK = `
services:
  app:
    image: ${IMAGE}
    command: sleep inf
    stop_signal: SIGKILL
    deploy: {placement: {constraints: [node.hostname == host-3]}}
`;

browserTest("a terminal works, is audited, and leaves no process behind", async (t) => {
  await deployStack(t, "task-shell", STACK);
  const token = await createAccount(t, "task-shell-user", "deployer", "--stack", "task-shell", "--exec");
  const page = await openDashboard(t, "#/tasks/task-shell_app.1/terminal", { token, permissions: ["clipboard-read", "clipboard-write"] });
  assert.deepEqual(await processes("task-shell_app.1"), ["sleep inf"], "the address alone opens no shell");
  await connect(page);
  assert.match(await swarm("audit", "--since", "5m"), /task-shell-user.*exec.*task-shell_app\.1/);

  await page.evaluate(() => navigator.clipboard.writeText("echo pasted-$((6 * 7))"));
  await page.keyboard.press("Control+V");
  await page.keyboard.press("Enter");
  await shows(page, "pasted-42");

  const size = () => page.frames()[1].evaluate(() => `${window.terminal.rows} ${window.terminal.cols}`);
  const before = await size();
  await page.setViewportSize({ width: 1100, height: 800 });
  await until("the terminal is resized", async () => await size() !== before);
  await enter(page, "echo size $(stty size)");
  await shows(page, `size ${await size()}`);

  await enter(page, "exit 7");
  await page.getByText("The shell exited with code 7").waitFor();
  await connect(page);
  await enter(page, "nohup sleep 1001 >/dev/null & sleep 1002");
  await until("both programs run", async () => (await processes("task-shell_app.1")).includes("sleep 1002"));
  await page.keyboard.press("Shift+Tab");
  assert.equal(await page.evaluate(() => document.activeElement.textContent), "Disconnect");
  await page.close();
  await until("only the task's own process is left", async () => (await processes("task-shell_app.1")).length === 1);
});
