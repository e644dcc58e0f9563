// A colleague deploys a private repository without a terminal: what the commit needs, its output, the webhook and the pauses.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { TEST_ADDRESS, busyboxArchive, fillRepository, startGitServer } from "../git-support.mjs";
import { IMAGE, browserTest, button, checkView, createAccount, deployStack, dialogRemoved, openDashboard, swarm, until, visit } from "../support.mjs";

const inspect = async (stack) => JSON.parse(await swarm("stack", "git", "inspect", "--format", "json", stack));
const environmentOf = (service) => swarm("service", "inspect", "--format", "{{json .Spec.TaskTemplate.ContainerSpec.Env}}", service);

/** Opens a dialog, fills in its fields by label, confirms it, and waits until it has closed. */
async function act(page, opener, confirmLabel = opener, fields = {}) {
  const dialog = page.getByRole("dialog");
  await button(page, opener).click();
  for (const [label, value] of Object.entries(fields)) await dialog.getByLabel(label, { exact: true }).fill(value);
  await button(dialog, confirmLabel).click();
  await dialogRemoved(page);
}

/** Starts a server that responds only after `open`, so that a build waits for the test. */
async function startGate(t) {
  const server = createServer(), opened = once(server, "open");
  server.on("request", (_request, response) => opened.then(() => response.end()));
  t.after(() => server.close().closeAllConnections());
  await once(server.listen(0, TEST_ADDRESS), "listening");
  return { url: `http://${TEST_ADDRESS}:${server.address().port}/`, open: () => server.emit("open") };
}

browserTest("a new colleague deploys a private repository, and supplies what its commit needs", async (t) => {
  const stack = "git-shop", backups = "/tmp/git-shop-backups", server = await startGitServer(t, { token: "hunter2" }), gate = await startGate(t);
  t.after(async () => {
    for (const line of [
      `stack rm ${stack}`, `volume rm ${stack}_data`, `secret rm ${stack}_api-key ${stack}_git-credentials-2`, `stack env rm ${stack} GREETING MODE`,
      "user rm git-anna", "node update --label-rm swarm.builder host-2", `stack limit ${stack} --git-repository none --backup-location none`,
    ]) await swarm(...line.split(" ")).catch(() => {});
  });
  const commit = server.commit({
    "root.tar": busyboxArchive(),
    "Dockerfile": `FROM scratch\nADD root.tar /\nARG GREETING\nRUN echo step $((6 * 7)) $GREETING && wget -qO- ${gate.url}\n`,
    "compose.yaml": `services:
  web:
    build: {context: ., args: {GREETING: "\${GREETING:?}"}}
    command: sleep 1000
    stop_signal: SIGKILL
    env_file: .env
    secrets: [api-key]
    volumes: [data:/data]
secrets: {api-key: {external: true}}
volumes: {data: {labels: {swarm.backup.schedule: 0 3 * * *, swarm.backup.to: ${backups}}}}
`,
  });

  const admin = await openDashboard(t, "#/access"), adminDialog = admin.getByRole("dialog");
  await act(admin, "Add an account", "Add", { Name: "git-anna" });
  await button(admin, "Grant a role").click();
  await adminDialog.getByLabel(/^Role/).selectOption("deployer");
  await adminDialog.getByLabel("Scope").selectOption("stack");
  await adminDialog.getByLabel("Stack", { exact: true }).fill(stack);
  await button(adminDialog, "Grant").click();
  await button(admin, "Create a token").click();
  await button(adminDialog, "Create").click();
  const token = await adminDialog.locator(".new-token").textContent();
  await button(adminDialog, "Close").click();

  const page = await openDashboard(t, "#/new-stack", { token }), dialog = page.getByRole("dialog");
  await page.getByRole("radio", { name: "Git repository" }).check();
  await page.getByLabel("Name", { exact: true }).fill(stack);
  await fillRepository(page, server.url, { token: "wrong" });
  await page.getByLabel("Branch").fill("mian");
  await checkView(page, "git-new");
  await button(page, "Deploy").click();
  await button(dialog, "Deploy").click();
  await dialog.getByText("may not follow").waitFor();
  assert.doesNotMatch(await swarm("secret", "ls"), /git-shop_git-credentials/);

  await button(admin, "Limits").click();
  await adminDialog.getByLabel("Git repositories").fill(server.url);
  await adminDialog.getByLabel("Backup locations").fill("relative");
  await button(adminDialog, "Save").click();
  await adminDialog.getByText("must be an absolute path").waitFor();
  await checkView(admin, "git-limits");
  await adminDialog.getByLabel("Backup locations").fill("");
  await button(adminDialog, "Save").click();
  await dialogRemoved(admin);

  await button(dialog, "Deploy").click();
  await page.getByText("The repository cannot be read").waitFor();
  await page.locator(".notice").getByText("enter a valid token in “Access token”").waitFor();
  await checkView(page, "git-unreadable");
  await act(page, "Change repository", "Deploy", { "Access token": "hunter2" });
  await page.locator(".notice").getByText("mian").waitFor();
  await button(page, "Change repository").click();
  await dialog.getByText("--credentials").waitFor();
  await dialog.getByLabel("Repository URL").fill("https://another-server.test/shop.git");
  await dialog.getByText("--credentials").waitFor({ state: "detached" });
  await dialog.getByLabel("Repository URL").fill("https://anna:hunter2@another-server.test/shop.git");
  await button(dialog, "Deploy").click();
  await dialog.getByRole("alert").getByText("use the field “Access token”").waitFor();
  assert.doesNotMatch(await dialog.getByRole("alert").textContent(), /--credentials/);
  await button(dialog, "Cancel").click();
  await act(page, "Change repository", "Deploy", { Branch: "main" });
  assert.deepEqual((await swarm("secret", "ls")).match(/git-shop_\S+/g), ["git-shop_git-credentials-2"]);

  await button(page, "Set api-key").waitFor();
  await page.locator(".page-header").getByText("commit failed").waitFor();
  await checkView(page, "git-needs");
  await act(page, "Paste .env", "Save", { "Content of .env": "MODE=production" });
  await act(page, "Set GREETING", "Save", { Value: "not-for-logs" });
  await button(page, "Set api-key").click();
  await dialog.getByLabel("Generate a random value").check();
  await button(dialog, "Save").click();
  await page.getByText("What was missing is there now").waitFor();
  await act(page, "Try again", "Deploy");
  assert.match(await button(page, "Allow").getAttribute("title"), /needs the role admin/);

  await visit(admin, `#/stacks/${stack}`);
  await button(admin, "Allow").waitFor();
  await checkView(admin, "git-permissions");
  await act(admin, "Choose node", "Build there");
  await act(admin, "Allow", "Allow and deploy");
  const output = page.getByRole("group", { name: "Output" });
  await output.getByText(/step 42 \$\{GREETING}/).waitFor();
  await page.reload();
  await output.getByText("step 42").waitFor();
  await checkView(page, "git-building");
  assert.equal((await inspect(stack)).State, `deploying ${commit}`);
  gate.open();
  await page.getByText(`deployed ${commit}`, { exact: true }).waitFor();
  assert.match(await output.textContent(), /step 42[^]*git-shop_web/);
  assert.match(await environmentOf(`${stack}_web`), /MODE=production/);
  await checkView(page, "git-deployed");
});

browserTest("a pasted stack starts to follow, gets pushes, pauses, rolls back and stops following", async (t) => {
  const stack = "git-blog", server = await startGitServer(t);
  const file = (version) => `services:
  web: {image: ${IMAGE}, command: sleep 1000, stop_signal: SIGKILL, environment: {V: "${version}"}, deploy: {update_config: {monitor: 1s}}}`;
  await deployStack(t, stack, file(1));
  const token = await createAccount(t, "git-viewer", "viewer", "--stack", stack);
  const page = await openDashboard(t, `#/stacks/${stack}/settings`), dialog = page.getByRole("dialog");
  const push = (version) => server.commit({ "deploy/stack.yml": file(version) });
  const runs = async (commit, version) => {
    await page.getByText(`deployed ${commit}`, { exact: true }).waitFor();
    assert.equal(await environmentOf(`${stack}_web`), `["V=${version}"]`);
  };
  const first = push(1), tasks = await swarm("service", "ps", "--quiet", `${stack}_web`);
  await button(page, "Follow a repository").click();
  await fillRepository(dialog, server.url);
  await checkView(page, "git-follow");
  await button(dialog, "Deploy").click();
  await page.getByText("has no compose.yaml").waitFor();
  await act(page, "Change repository", "Deploy", { File: "deploy/stack.yml" });
  await runs(first, 1);
  assert.equal(await swarm("service", "ps", "--quiet", `${stack}_web`), tasks);

  await visit(page, `#/stacks/${stack}/settings`);
  await checkView(page, "git-settings");
  await button(page, "Create webhook").click();
  await button(dialog, "Create").click();
  const shown = (name) => dialog.getByRole("group", { name }).locator("code").first().textContent();
  const url = await shown("URL"), headers = { "X-Gitlab-Token": await shown("Secret") };
  await checkView(page, "git-webhook");
  await button(dialog, "Close").click();
  const second = push(2);
  assert.equal((await page.request.post(url, { headers, data: {} })).status(), 202);
  await visit(page, `#/stacks/${stack}`);
  await runs(second, 2);
  await act(page, "Check now");
  await page.getByText(`The branch is at commit ${second}, which is deployed.`).waitFor();

  await button(page, "Roll back").click();
  await button(dialog, "Roll back").click();
  await dialog.getByText("is rolled back").waitFor();
  await button(dialog, "Close").click();
  await page.getByText("rolled back since").waitFor();
  assert.equal(await environmentOf(`${stack}_web`), '["V=1"]');
  assert.match(await button(page, "Deploy again").getAttribute("title"), /paused/);
  const third = push(3);
  await act(page, "Resume");
  await runs(third, 3);
  await swarm("service", "update", "--detach", "--env-add", "V=by-hand", `${stack}_web`);
  await act(page, "Deploy again", "Deploy");
  await until("the change by hand is undone", async () => await environmentOf(`${stack}_web`) === '["V=3"]');
  await act(page, "Pause");
  assert.equal((await inspect(stack)).Status.Paused, "user");

  const viewer = await openDashboard(t, `#/stacks/${stack}`, { token });
  assert.match(await button(viewer, "Resume").getAttribute("title"), /needs the role deployer/);
  assert.equal(await viewer.getByText("Output of commit").count(), 0);
  await visit(viewer, `#/stacks/${stack}/settings`);
  assert.equal(await viewer.locator("#content [aria-haspopup=dialog]:not([aria-disabled])").count(), 0);

  await visit(page, `#/stacks/${stack}/settings`);
  await act(page, "Stop following");
  await button(page, "Follow a repository").waitFor();
  assert.equal((await page.request.post(url, { headers, data: {} })).status(), 401);
});
