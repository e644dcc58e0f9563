// What people do on a volume's page: back up, restore, download, move, and keep a standby copy.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, truncateSync } from "node:fs";
import { basename, join } from "node:path";

import { IMAGE, browserTest, button, checkView, createAccount, deployStack, importImage, lab, openDashboard, swarm, until, visit } from "../support.mjs";

/** A service that does not stop while its container has the file /tmp/hold. */
const FILES_STACK = `
  services:
    app:
      image: ${IMAGE}
      command: [sh, -c, "trap 'while [ -e /tmp/hold ]; do sleep 0.2; done; exit' TERM; sleep inf & wait"]
      stop_grace_period: 2m
      volumes: [uploads-of-all-customers:/data]
  volumes: {uploads-of-all-customers: {}}`;

const shell = (service, script) => swarm("exec", service, "sh", "-c", script);
const hasNote = (service, note) => until(`the note is ${note}`, async () => await shell(service, "cat /data/note").catch(() => "") === note)
  .catch(async (error) => assert.fail(`${error.message}\n${await swarm("service", "ps", "--no-trunc", service)}\n${await swarm("volume", "ls")}`));
const hostOf = (volume, copy = "current") => swarm("volume", "ls", "--filter", `name=${volume}`, "--filter", `copy=${copy}`, "--format", "{{.Node}}");

/** Deploys a stack with a backup location, and returns that directory. Its volumes are removed at the end of the test. */
async function deployWithBackups(t, stack, fileFor) {
  const directory = mkdtempSync(join(process.env.LAB_STATE, "backups-"));
  await deployStack(t, stack, fileFor(directory));
  await swarm("stack", "limit", stack, "--backup-location", directory);
  t.after(async () => {
    await swarm("stack", "limit", stack, "--backup-location", "none");
    await until("the volumes are removed", async () => {
      const left = await swarm("volume", "ls", "--filter", `name=${stack}_`, "--format", "{{.Node}}/{{.Name}}");
      if (left) await swarm("volume", "rm", ...left.split("\n")).catch(() => {});
      return !left;
    });
    rmSync(directory, { recursive: true });
  });
  return directory;
}

/** Confirms the open dialog, waits for its outcome, and closes it. */
async function confirm(page, label, outcome) {
  const dialog = page.getByRole("dialog");
  await button(dialog, label).click();
  await dialog.getByText(outcome, { exact: true }).waitFor();
  await button(dialog, "Close").click();
}

browserTest("a deployer restores and downloads a dump of PostgreSQL, and goes back; a viewer may not", async (t) => {
  const volume = "ledger_db";
  await importImage("postgres:17");
  await deployWithBackups(t, "ledger", (directory) => `
    services:
      db:
        image: postgres:17
        environment: {POSTGRES_PASSWORD: secret}
        volumes: [db:/var/lib/postgresql/data]
        deploy: {placement: {constraints: [node.role == manager]}}
    volumes: {db: {labels: {swarm.backup.to: "${directory}", swarm.backup.dump: postgres}}}`);
  const sql = (text) => shell("ledger_db", `PGPASSWORD=secret psql -h 127.0.0.1 -U postgres -Atc "${text}"`);
  await until("the database runs", () => sql("create table notes as select 'monday' as note").catch(() => false));
  const page = await openDashboard(t, "#/volumes", { token: await createAccount(t, "ledger-deployer", "deployer", "--stack", "ledger") });
  const dialog = page.getByRole("dialog");
  await page.getByRole("link", { name: volume, exact: true }).click();
  await button(page, "Restore").click();
  await dialog.getByText(/has found no backup/).waitFor();
  await page.keyboard.press("Escape");
  await button(page, "Back up now").click();
  await confirm(page, "Back up", "Backed up");
  await sql("update notes set note = 'tuesday'");
  await page.getByRole("group", { name: "Backups", exact: true }).getByText(/^restored on \d{4}-/).waitFor();
  await page.getByRole("button", { name: /^Verify / }).click();
  await checkView(page, "volume-verify");
  await confirm(page, "Verify", "Backup verified");
  assert.equal(await sql("select * from notes"), "tuesday");

  await button(page, "Restore").click();
  await dialog.getByText(`${volume}-before-TIME`).waitFor();
  assert.ok(await button(dialog, "Restore").isDisabled());
  await dialog.getByLabel("to confirm").fill(volume);
  await checkView(page, "volume-restore-dump");
  await confirm(page, "Restore", "Restored");
  assert.equal(await sql("select * from notes"), "monday");
  await until("the outcome is audited", async () => (await swarm("audit", "--who", "ledger-deployer", "--action", "restore", "--result", "done")).includes(volume));

  await page.getByRole("button", { name: /^Download / }).click();
  const [download] = await Promise.all([page.waitForEvent("download"), confirm(page, "Download", "Downloaded")]);
  assert.equal(readFileSync(await download.path(), "utf8").trim(), await swarm("volume", "restore", volume, "--stdout"));

  await page.getByRole("button", { name: `Restore ${volume}-before-` }).click();
  await dialog.getByLabel("to confirm").fill(volume);
  await confirm(page, "Restore", "Restored");
  await until("the later write is back", async () => await sql("select * from notes").catch(() => "") === "tuesday");
  await checkView(page, "volume-page");
  await button(page, "Move").press("Enter");
  await page.getByRole("status").getByText(/admin/).waitFor();

  const viewer = await openDashboard(t, `#/volumes/${volume}`, { token: await createAccount(t, "ledger-viewer", "viewer") });
  await viewer.getByText("Restored", { exact: true }).waitFor();
  await button(viewer, "Restore").press("Enter");
  await viewer.getByRole("status").getByText(/deployer/).waitFor();
});

browserTest("an encrypted backup needs its passphrase, and a truncated download fails", async (t) => {
  const volume = "media_uploads-of-all-customers", passphrase = "größer als 16 Zeichen";
  const directory = await deployWithBackups(t, "media", () => FILES_STACK);
  await shell("media_app", "echo monday >/data/note");
  const encrypted = await swarm("volume", "backup", volume, "--to", directory, "--passphrase-file", "-", { input: passphrase });
  // The file is larger than all buffers between the node and the browser.
  await shell("media_app", "echo tuesday >/data/note; head -c 30000000 /dev/urandom >/data/large");
  const page = await openDashboard(t, `#/volumes/${volume}`), dialog = page.getByRole("dialog");
  await button(page, `Download ${basename(encrypted)}`).click();
  await dialog.getByLabel("Passphrase").fill(passphrase);
  const [archive] = await Promise.all([page.waitForEvent("download"), confirm(page, "Download", "Downloaded")]);
  assert.equal(execFileSync("tar", ["-xOf", await archive.path(), "--wildcards", "*note"]).toString(), "monday\n");

  const large = await swarm("volume", "backup", volume, "--to", directory);
  await page.route(/\/operations\?/, async (route) => {
    const response = await route.fetch();
    if ((await response.json())[0].Phase === "sending") truncateSync(large, 29000000);
    await route.fulfill({ response });
  });
  await button(page, `Download ${basename(large)}`).click();
  const [truncated] = await Promise.all([page.waitForEvent("download"), button(dialog, "Download").click()]);
  assert.notEqual(await truncated.failure(), null);
  await dialog.getByRole("alert").waitFor();
  await page.unrouteAll({ behavior: "wait" });
  await button(dialog, "Cancel").click();
  await page.getByText("The download failed").waitFor();

  await button(page, `Restore ${basename(encrypted)}`).click();
  await dialog.getByLabel("to confirm").fill(volume);
  await button(dialog, "Restore").click();
  await dialog.getByRole("alert").getByText("enter its passphrase in “Passphrase”").waitFor();
  await dialog.getByLabel("Passphrase").fill("wrong");
  await button(dialog, "Restore").click();
  await dialog.getByRole("alert").getByText(/passphrase/).waitFor();
  await checkView(page, "volume-restore-failed");
  await hasNote("media_app", "tuesday");
  await dialog.getByLabel("Passphrase").fill(passphrase);
  await confirm(page, "Restore", "Restored");
  await hasNote("media_app", "monday");
  await visit(page, "#/activity/audit");
  await page.getByText(/failed to restore the volume/).first().waitFor();
});

browserTest("a page shows what the command line does through another manager, and Ctrl-C cancels a move", async (t) => {
  const volume = "photos_uploads-of-all-customers", { LAB_NAME, LAB_STATE, SWARM_BIN } = process.env;
  await deployWithBackups(t, "photos", () => FILES_STACK);
  // The zeros are not sent, so the move gets past them at once.
  await shell("photos_app", "truncate -s 40M /data/large; head -c 20000000 /dev/urandom >>/data/large");
  t.after(async () => {
    await swarm("node", "demote", "host-2");
    await until("one manager is left", async () => await swarm("node", "ls", "--format", "{{.ManagerStatus}}") === "Leader");
  });
  await swarm("node", "promote", "host-2");
  const second = ["--host", `unix://${LAB_STATE}/${LAB_NAME}-h2/sock/swarm.sock`];
  await until("the second manager serves", () => swarm(...second, "user", "ls").catch(() => false));
  const page = await openDashboard(t, `#/volumes/${volume}`), from = await hostOf(volume);
  const move = spawn(SWARM_BIN, [...second, "volume", "move", "--limit", "200KB", volume, "*"], { stdio: "ignore" });
  try {
    await page.getByText(/Copying while the services run: \d+.% of/).waitFor();
  } finally {
    move.kill("SIGINT");
  }
  await page.getByText(/canceled, because the client disconnected/).waitFor();
  assert.equal(await hostOf(volume), from);
});

browserTest("a move survives its tab, a standby copy survives a deploy, and a backup survives the host", async (t) => {
  const volume = "files_uploads-of-all-customers", address = `#/volumes/${volume}`;
  const directory = await deployWithBackups(t, "files", () => FILES_STACK);
  await swarm("volume", "move", volume, "host-1");
  await until("the service runs", () => shell("files_app", "echo monday >/data/note; touch /tmp/hold; echo done").catch(() => false));
  const first = await openDashboard(t, address, { token: await createAccount(t, "files-admin", "admin") });
  await button(first, "Move").click();
  await first.getByText("files_app will stop only for the last changes, and then start on host-2").waitFor();
  await checkView(first, "volume-move");
  const page = await openDashboard(t), dialog = page.getByRole("dialog");
  await Promise.all([first.waitForResponse(/\/move\?/), button(first.getByRole("dialog"), "Move").click()]);
  await first.close();
  await visit(page, address);
  await page.locator(".notice", { hasText: /Moving to host-2.*files-admin/ }).getByRole("progressbar", { name: "Restarting the services" }).waitFor();
  await checkView(page, "volume-moving");
  await lab("exec", 1, "sh", "-c", "export DOCKER_HOST=unix:///run/docker.sock; docker exec $(docker ps -qf name=files_app) rm /tmp/hold || true");
  await page.getByText("Moved to host-2").waitFor();
  assert.equal(await hostOf(volume), "host-2");
  await hasNote("files_app", "monday");

  await button(page, "Remove the copy on host-1").waitFor();
  await button(page, "Keep a standby copy").click();
  await dialog.getByText(/needs twice its size/).waitFor();
  await checkView(page, "volume-standby");
  await confirm(page, "Keep a copy", "Copied to host-1");
  await swarm("stack", "deploy", "--resolve-image", "never", "--compose-file", "-", "files", { input: FILES_STACK.replace("2m", "3m") });
  await until("the standby copy is reported", async () => await hostOf(volume, "standby") === "host-1");
  await page.reload();
  await button(page, "Stop syncing").click();
  await button(dialog, "Stop syncing").click();
  await button(page, "Keep a standby copy").waitFor();

  await shell("files_app", "echo tuesday >/data/note");
  await swarm("volume", "backup", volume, "--to", directory);
  await lab("stop", 2);
  try {
    await page.getByText("If the data does not come back").waitFor();
    await checkView(page, "volume-lost");
    await button(page, "Restore").click();
    await dialog.getByText("The data on host-2 is not deleted").waitFor();
    await dialog.getByLabel("to confirm").fill(volume);
    await checkView(page, "volume-restore-elsewhere");
    await confirm(page, "Restore", "Restored");
    await hasNote("files_app", "tuesday");
    await page.getByRole("button", { name: `Remove ${volume}-before-` }).click();
    const snapshot = await page.getByRole("group", { name: "Snapshots" }).getByRole("link").first().innerText();
    await dialog.getByLabel("to confirm").fill(snapshot);
    await button(dialog, "Remove").click();
    await until("the snapshot is gone", async () => !(await swarm("volume", "ls")).includes(snapshot));
  } finally {
    await lab("start", 2);
    await until("the host is back", async () => await swarm("node", "inspect", "--format", "{{.Status.State}}", "host-2") === "ready");
  }
});
