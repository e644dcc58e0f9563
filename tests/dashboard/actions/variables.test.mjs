// A stack's variables and secrets, and the warnings of what its next deploy undoes.

import assert from "node:assert/strict";
import { startGitServer } from "../git-support.mjs";
import { IMAGE, browserTest, button, checkView, createAccount, deployStack, fileEditor, openDashboard, swarm, until, visit } from "../support.mjs";

const LONG_NAME = "A_VARIABLE_WITH_A_NAME_THAT_IS_MUCH_LONGER_THAN_A_PHONE_IS_WIDE";
const file = (settings) => `services:
  web:
    image: ${IMAGE}
    command: sleep 3600
    stop_grace_period: 0s
    deploy: {update_config: {monitor: 1s}}
${settings}`;
const inTask = (stack, script) => swarm("exec", `${stack}_web`, "sh", "-c", script);

/** Confirms the open dialog, waits for its deploy, and closes it. */
async function deploy(dialog, label) {
  await button(dialog, label).click();
  await dialog.getByText(/The stack \S+ is deployed/).waitFor();
  await button(dialog, "Close").click();
}

browserTest("a deployer gives a pasted stack its variables and secrets, and a viewer sees only their names", async (t) => {
  const stack = "vars-pasted";
  t.after(async () => {
    await swarm("stack", "rm", stack).catch(() => {});
    for (const name of ["COLOUR", "LINES", LONG_NAME]) await swarm("stack", "env", "rm", stack, name).catch(() => {});
    await swarm("secret", "rm", `${stack}_key`).catch(() => {});
  });
  const token = await createAccount(t, "vars-deployer", "deployer", "--stack", stack);
  const page = await openDashboard(t, `#/new-stack?name=${stack}&keep-tags=true`, { token }), dialog = page.getByRole("dialog");
  await fileEditor(page).fill(file("    env_file: .env\n    environment: {THEME: $COLOUR}\n    secrets: [key]\nsecrets: {key: {external: true}}\n"));
  await button(page, "Plan").click();
  await page.getByLabel("Value of COLOUR").fill("blue");
  await button(page, "Plan").click();
  await button(page, "Set the secret key").waitFor();
  await checkView(page, "variables-missing-secret");
  await button(page, "Set the secret key").click();
  await dialog.getByLabel("Generate a random value").check();
  await button(dialog, "Save").click();
  await deploy(dialog, "Deploy");
  assert.match(await swarm("stack", "env", "ls", stack), /COLOUR +blue/);
  assert.match(await inTask(stack, "echo $THEME $(cat /run/secrets/key)"), /^blue [0-9a-f]{64}$/);

  await visit(page, `#/stacks/${stack}/variables`);
  await button(page, "Paste .env").click();
  await dialog.getByLabel("Content of .env").fill("COLOUR=red\nLINES='open");
  await dialog.getByText(".env:2: missing closing").waitFor();
  assert.ok(await button(dialog, "Save").isDisabled());
  const text = `\ufeffexport COLOUR=red # warm\r\nLINES="a\r\nb"\r\n${LONG_NAME}=${"x".repeat(200)}\r\n`;
  await dialog.getByLabel("Or a file").setInputFiles({ name: ".env", mimeType: "text/plain", buffer: Buffer.from(text, "utf16le") });
  await dialog.getByText("update and restart").waitFor();
  await checkView(page, "variables-paste");
  assert.match(await swarm("stack", "env", "ls", stack), /COLOUR +blue/);
  await deploy(dialog, "Save");
  assert.equal(await inTask(stack, 'echo "$THEME $LINES"'), "red a\nb");

  await swarm("stack", "env", "rm", stack, "LINES");
  await page.getByLabel("Show values").check();
  await page.getByText("Not deployed yet").waitFor();
  await checkView(page, "variables-tab");
  await button(page, "Review and deploy").click();
  await deploy(dialog, "Deploy");
  assert.equal(await inTask(stack, "echo ${LINES-unset}"), "unset");

  await button(page, `Replace ${stack}_key`).click();
  await dialog.getByLabel("Value", { exact: true }).fill("second");
  await dialog.getByLabel("to confirm").fill(`${stack}_key`);
  await dialog.getByText(`${stack}_web`).waitFor();
  await checkView(page, "variables-replace-secret");
  await button(dialog, "Replace").click();
  await dialog.getByText("These services restart").waitFor();
  await until("the task has the new secret", async () => await inTask(stack, "cat /run/secrets/key").catch(() => "") === "second");

  const viewer = await openDashboard(t, `#/stacks/${stack}/variables`, { token: await createAccount(t, "vars-viewer", "viewer", "--stack", stack) });
  for (const name of ["Edit COLOUR", "Paste .env", `Replace ${stack}_key`]) assert.match(await button(viewer, name).getAttribute("title"), /role deployer/);
  assert.equal(await viewer.getByLabel("Show values").count(), 0);
});

browserTest("an edit that the next deploy would undo leads to a variable, which lasts like a config's new content", async (t) => {
  const stack = "vars-folder", text = file("    environment: {PASSWORD: '${PASSWORD:-none}'}\n    configs: [page]\nconfigs: {page: {content: first}}\n");
  await deployStack(t, stack, text);
  t.after(() => Promise.allSettled([swarm("stack", "env", "rm", stack, "PASSWORD"), swarm("config", "rm", `${stack}_page`)]));
  const page = await openDashboard(t, `#/services/${stack}_web`), dialog = page.getByRole("dialog");
  await button(page, "Edit").click();
  await dialog.getByLabel("Image").fill(`${IMAGE}@sha256:${"0".repeat(64)}`);
  await button(dialog, "Image").click();
  await button(dialog, "Review").waitFor();
  await button(dialog, "Cancel").click();
  await button(page, "Edit").click();
  await dialog.getByLabel("Value of PASSWORD").fill("hunter2");
  await dialog.getByText("undoes this change").waitFor();
  await checkView(page, "variables-undone");
  await dialog.getByRole("link", { name: "Variables" }).click();
  await button(page, "Edit PASSWORD").click();
  await button(dialog, "Generate").click();
  const password = await dialog.getByRole("textbox").inputValue();
  await deploy(dialog, "Save");

  await visit(page, `#/configs/${stack}_page`);
  await button(page, "Edit content").click();
  await dialog.getByLabel("Content").fill("second");
  await dialog.getByLabel("to confirm").fill(`${stack}_page`);
  await button(dialog, "Replace").click();
  await dialog.getByText("These services restart").waitFor();
  await button(dialog, "Close").click();
  await deployStack(t, stack, text);
  assert.equal(await inTask(stack, "echo $PASSWORD $(cat /page)"), `${password} second`);

  await visit(page, `#/stacks/${stack}/file`);
  await fileEditor(page).fill(text.replace("3600", "7200"));
  await button(page, "Plan").click();
  await dialog.getByText("the next deployment from there undoes this change").waitFor();
});

browserTest("a failed deploy says that its variable stays stored, and a corrected value repairs it", async (t) => {
  const stack = "vars-failed";
  await deployStack(t, stack, file("").replace("sleep", "${PROGRAM:-sleep}"));
  t.after(() => swarm("stack", "env", "rm", stack, "PROGRAM").catch(() => {}));
  const page = await openDashboard(t, `#/stacks/${stack}/variables`), dialog = page.getByRole("dialog");
  await button(page, "Edit PROGRAM").click();
  await dialog.getByRole("textbox").fill("missing");
  await button(dialog, "Save").click();
  await dialog.getByText("the change of PROGRAM stays stored").waitFor();
  await dialog.getByRole("textbox").fill("sleep");
  await deploy(dialog, "Save");
  assert.equal(await inTask(stack, "echo running"), "running");
});

browserTest("a variable of a followed stack deploys its branch, unless that is paused", async (t) => {
  const stack = "vars-git", repository = await startGitServer(t);
  t.after(() => Promise.allSettled([swarm("stack", "rm", stack), swarm("stack", "env", "rm", stack, "COLOUR")]));
  repository.commit({ "compose.yml": file("    env_file: .env\n"), ".env": "COLOUR=blue\n" });
  await swarm("stack", "follow", "--insecure", "--no-resolve-image", stack, repository.url);
  const token = await createAccount(t, "vars-git", "deployer", "--stack", stack);
  const page = await openDashboard(t, `#/stacks/${stack}/variables`, { token }), dialog = page.getByRole("dialog");
  await checkView(page, "variables-empty");
  await button(page, "Add variable").click();
  await dialog.getByLabel("Name").fill("MY COLOUR");
  await dialog.getByText("may contain only letters").waitFor();
  await dialog.getByLabel("Name").fill("COLOUR");
  await dialog.getByLabel("Value").fill("red");
  await dialog.getByText("+ Env.COLOUR: red").waitFor();
  await checkView(page, "variables-git");
  await deploy(dialog, "Save");
  assert.equal(await inTask(stack, "echo $COLOUR"), "red");

  await swarm("stack", "git", "pause", stack);
  await button(page, "Remove COLOUR").click();
  await dialog.getByText("Nothing restarts now").waitFor();
  await dialog.getByLabel("to confirm").fill("COLOUR");
  await button(dialog, "Remove").click();
  await page.getByText("No variables yet").waitFor();
});
