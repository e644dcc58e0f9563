// New stacks, outdated plans, deploys that outlast the page, stacks that follow git, and what viewers see of a stack.

import assert from "node:assert/strict";

import { IMAGE, browserTest, createAccount, fileEditor, openDashboard, screenshot, swarm, until, visit } from "../support.mjs";

const file = (greeting) => `services:
  web: {image: ${IMAGE}, command: sleep 1000, stop_signal: SIGKILL, environment: {GREETING: ${greeting}}, volumes: [data:/data]}
`;

browserTest("a pasted file becomes a stack, an outdated plan is refused, and the stack is removed", async (t) => {
  const stack = "stacks-new";
  t.after(() => swarm("stack", "rm", stack).catch(() => {}));
  const page = await openDashboard(t, `#/new-stack?name=${stack}&keep-tags=true`);
  const editor = fileEditor(page), dialog = page.getByRole("dialog");
  const press = (name, scope = page) => scope.getByRole("button", { name, exact: true }).click();

  await editor.fill(`${file("one")}secrets: {key: {file: ./key}}\n`);
  await press("Plan");
  await press("Line 3");
  assert.equal(await editor.evaluate((area) => String(area.getRootNode().getSelection())), "secrets: {key: {file: ./key}}");
  await editor.fill(file("one"));
  await press("Plan");
  await press("Deploy", dialog);
  await dialog.getByText(`Creating service ${stack}_web`).waitFor();
  await page.reload();
  await until("the deploy succeeds without the page", async () => await swarm("stack", "history", "--format", "{{.Outcome}}", stack) === "succeeded");

  await visit(page, `#/stacks/${stack}/file`);
  await editor.fill(file("two"));
  await press("Plan");
  await dialog.getByText("+ Env.GREETING: two").waitFor();
  await swarm("service", "update", "--detach", "--label-add", "owner=anna", `${stack}_web`);
  await press("Deploy", dialog);
  await dialog.getByText("has changed since the plan was made").waitFor();
  await dialog.getByText("- Labels.owner: anna").waitFor();
  await press("Cancel", dialog);

  await press("Remove stack");
  await dialog.getByText(`${stack}_data`).waitFor();
  await screenshot(page, "stack-remove");
  await dialog.getByLabel("to confirm").fill(stack);
  await press("Remove", dialog);
  await page.getByRole("heading", { name: "Stacks", exact: true }).waitFor();
  await swarm("volume", "rm", `${stack}_data`).catch(() => {});
});

browserTest("a deploy that waits in vain is stopped, and the corrected file is deployed", async (t) => {
  const stack = "stacks-stop";
  t.after(() => swarm("stack", "rm", stack));
  const unplaceable = ", deploy: {placement: {constraints: [node.labels.missing==true]}}";
  const waiting = `services:
  db: {image: ${IMAGE}, command: sleep 1000, stop_signal: SIGKILL${unplaceable}}
  web: {image: ${IMAGE}, command: sleep 1000, stop_signal: SIGKILL, depends_on: {db: {condition: service_healthy}}}
`;
  const page = await openDashboard(t, `#/new-stack?name=${stack}&keep-tags=true`), dialog = page.getByRole("dialog");
  const press = (name, scope = page) => scope.getByRole("button", { name, exact: true }).click();
  await fileEditor(page).fill(waiting);
  await press("Plan");
  await press("Deploy", dialog);
  await dialog.getByText(`${stack}_db: 0 out of 1`).waitFor();
  await screenshot(page, "stack-progress");
  await press("Close", dialog);
  await visit(page, `#/stacks/${stack}/file?keep-tags=true`);
  await press("Stop");
  await press("Stop", dialog);
  await page.getByText("was interrupted").waitFor();
  await fileEditor(page).fill(waiting.replace(unplaceable, ""));
  await press("Plan");
  await press("Deploy", dialog);
  await dialog.getByText("is deployed").waitFor();
});

browserTest("a viewer sees the history of a stack, but no file, value or action", async (t) => {
  const token = await createAccount(t, "stacks-viewer", "viewer");
  const page = await openDashboard(t, "#/stacks/shop/history/1", { token });
  await page.getByText("service shop_web").waitFor();
  assert.equal(await page.locator("#content").locator("[aria-haspopup=dialog]:not([aria-disabled])").count(), 0);
  assert.equal(await page.getByRole("link", { name: "File" }).count(), 0);
  await visit(page, "#/stacks/shop/file");
  await page.getByText("Only deployers of this stack see its files").waitFor();
});

browserTest("a stack that follows git has no editor, and can be paused", async (t) => {
  const stack = "stacks-git";
  t.after(() => swarm("stack", "rm", stack));
  await swarm("stack", "follow", "--detach", stack, "https://127.0.0.1:1/shop.git");
  const page = await openDashboard(t, `#/stacks/${stack}/file`);
  await page.getByText("unreachable", { exact: true }).waitFor();
  assert.equal(await page.getByRole("button", { name: "Plan" }).count(), 0);
  await screenshot(page, "stack-git");
  await page.getByRole("button", { name: "Pause" }).click();
  await page.getByRole("dialog").getByRole("button", { name: "Pause" }).click();
  await page.getByRole("button", { name: "Resume" }).waitFor();
});
