// The forms that edit a stack's file: domains, a database, a backup schedule and an image.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { get } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { startGitServer } from "../git-support.mjs";
import { IMAGE, browserTest, button, checkView, createAccount, deployStack, importImage, lab, openDashboard, swarm, until, visit } from "../support.mjs";

const POSTGRES = "postgres:17-alpine";
const SITE = `# The shop
services:
  web:
    image: ${IMAGE}   # busybox
    command: [httpd, -f, -p, "8080", -h, /etc]
    stop_grace_period: 1s
`;

const field = (page, label) => page.getByRole("dialog").getByLabel(label, { exact: true });
const refusal = (page, text) => page.getByRole("dialog").getByRole("alert").getByText(text).waitFor();
const docker = (host, ...args) => lab("exec", host, "docker", "-H", "unix:///run/docker.sock", ...args);

/** Requests a page from the reverse proxy. */
const request = (host, auth) => new Promise((resolve) => {
  get("http://10.99.0.1/hostname", { headers: { host }, auth, agent: false }, (response) => resolve(response.resume())).on("error", () => resolve({}));
});
const responds = (host, status, auth) => until(`${host} responds with ${status}`, async () => (await request(host, auth)).statusCode === status);

/** Presses a button of the dialog, and fails with the dialog's error unless `expected` appears. */
async function advance(page, name, expected) {
  const dialog = page.getByRole("dialog");
  await button(dialog, name).click();
  await expected.or(dialog.getByRole("alert")).waitFor();
  assert.deepEqual(await dialog.getByRole("alert").allTextContents(), []);
}
const review = (page) => advance(page, "Review", button(page, "Back"));
async function deploy(page) {
  await advance(page, "Deploy", page.getByRole("dialog").getByText("is deployed."));
  await button(page, "Close").click();
}

function temporaryFolder(t) {
  const folder = mkdtempSync(join(tmpdir(), "forms-"));
  t.after(() => rmSync(folder, { recursive: true }));
  return folder;
}

/** Returns the text of compose.yaml after `git apply`. */
function applyPatch(folder, text, patch) {
  writeFileSync(join(folder, "compose.yaml"), text);
  execFileSync("git", ["apply", "--whitespace=nowarn"], { cwd: folder, input: patch });
  return readFileSync(join(folder, "compose.yaml"), "utf8");
}

browserTest("a deployer adds, changes and removes a domain, and a viewer may not", async (t) => {
  await deployStack(t, "forms", SITE);
  const page = await openDashboard(t, "#/stacks/forms/domains", { token: await createAccount(t, "forms-deployer", "deployer", "--stack", "forms") });
  await checkView(page, "domains-empty");
  await button(page, "Add domain").click();
  await field(page, "Domain").fill("http://forms.test?a");
  await field(page, "Container port").fill("8080");
  const former = "a-former-name-that-is-much-longer-than-a-phone-is-wide.forms.test";
  await field(page, "Redirect from").fill(`http://${former}`);
  await page.getByLabel("Require a password").check();
  await field(page, "User").fill("team");
  await field(page, "Password").fill("pa$$ 'word\"");
  await page.keyboard.press("Enter");
  await refusal(page, "Domain: http://forms.test?a");
  await checkView(page, "domain-form");
  await field(page, "Domain").fill("http://forms.test");
  await review(page);
  await button(page, "Back").click();
  await review(page);
  await page.getByText("undoes this change").waitFor();
  await checkView(page, "domain-review");
  await deploy(page);
  assert.equal(await page.evaluate(() => document.activeElement.textContent), "Add domain");
  await responds("forms.test", 401);
  await responds("forms.test", 200, "team:pa$$ 'word\"");
  assert.equal((await request(former)).headers.location, "http://forms.test/hostname");
  await page.getByText("password", { exact: true }).waitFor();
  await checkView(page, "domains");

  const viewer = await openDashboard(t, "#/stacks/forms/domains", { token: await createAccount(t, "forms-viewer", "viewer") });
  for (const name of ["Add domain", "Edit the domains of forms_web"]) assert.match(await button(viewer, name).getAttribute("title"), /deployer/);

  await button(page, "Edit the domains of forms_web").click();
  await field(page, "Domains").fill("http://new.forms.test");
  await review(page);
  await deploy(page);
  await responds("new.forms.test", 401);
  await button(page, "Remove the domains of forms_web").click();
  await review(page);
  await deploy(page);
  await page.getByText("This stack has no domain").waitFor();
  assert.doesNotMatch(await swarm("service", "inspect", "--format", "{{json .Spec.Labels}}", "forms_web"), /swarm\.route/);
});

browserTest("a new image is deployed, but not over a colleague's file", async (t) => {
  for (const host of [1, 2]) await docker(host, "tag", IMAGE, `${IMAGE}:forms`);
  await deployStack(t, "forms-image", SITE);
  t.after(() => Promise.all([1, 2].map((host) => docker(host, "rmi", `${IMAGE}:forms`))));
  const page = await openDashboard(t, "#/stacks/forms-image");
  const fill = async () => {
    await button(page, "Change image of forms-image_web").click();
    await field(page, "Image").fill(`${IMAGE}:forms`);
    await page.getByLabel("without asking a registry").check();
  };
  await checkView(page, "stack-services");
  await fill();
  await review(page);
  // The running service does not show the text of this variable, so the form must ask for it.
  process.env.FORMS_MEMORY = "80m";
  await deployStack(t, "forms-image", `${SITE}    deploy: {labels: [by=colleague], resources: {limits: {memory: $FORMS_MEMORY}}}\n`);
  await button(page.getByRole("dialog"), "Deploy").click();
  await page.getByText("has changed since this form was opened").waitFor();
  assert.ok(await button(page.getByRole("dialog"), "Deploy").isDisabled());
  await button(page, "Cancel").click();
  await fill();
  await button(page, "Review").click();
  await field(page, "Variable FORMS_MEMORY").fill("80m");
  await review(page);
  await deploy(page);
  t.after(() => swarm("stack", "env", "rm", "forms-image", "FORMS_MEMORY"));
  assert.match(await swarm("stack", "env", "ls", "forms-image"), /FORMS_MEMORY.*80m/);
  const format = "{{.Spec.TaskTemplate.ContainerSpec.Image}} {{.Spec.Labels.by}}";
  assert.equal(await swarm("service", "inspect", "--format", format, "forms-image_web"), `${IMAGE}:forms colleague`);
});

browserTest("a deployer adds PostgreSQL, which the application reaches, and schedules its backups", async (t) => {
  await importImage(POSTGRES);
  // Only the first host has the image.
  await swarm("node", "update", "--availability", "pause", "host-2");
  t.after(() => swarm("node", "update", "--availability", "active", "host-2"));
  await lab("exec", 1, "mkdir", "-p", "/run/forms-backups");
  await deployStack(t, "forms-db", `services:\n  app:\n    image: ${POSTGRES}\n    entrypoint: [sleep, "3600"]\n    stop_grace_period: 1s\n`);
  t.after(async () => {
    await until("the volume is removed", () => swarm("volume", "rm", "--force", "forms-db_db-data").then(() => true, () => false));
    await swarm("secret", "rm", "forms-db_db-password");
    await swarm("stack", "limit", "forms-db", "--backup-location", "none");
    await lab("exec", 1, "rm", "-r", "/run/forms-backups");
  });
  const page = await openDashboard(t, "#/stacks/forms-db", { token: await createAccount(t, "forms-db", "deployer", "--stack", "forms-db") });
  await button(page, "Add database").click();
  await field(page, "app").check();
  await page.getByLabel("without asking a registry").check();
  await checkView(page, "database-form");
  await review(page);
  await checkView(page, "database-review");
  await deploy(page);
  const query = (prefix) => swarm("exec", "forms-db_app.1", "sh", "-c", `${prefix} psql "$DATABASE_URL" -Atc 'select current_user'`);
  assert.equal(await query(""), "app");
  await assert.rejects(query("PGPASSWORD=wrong"), /authentication failed/);

  await swarm("stack", "limit", "forms-db", "--backup-location", "/run/forms-backups");
  await visit(page, "#/volumes/forms-db_db-data");
  const open = () => page.getByRole("button", { name: /schedule/i }).first().click();
  await open();
  await until("the allowed location is suggested", async () => await field(page, "Location").inputValue() === "/run/forms-backups");
  await field(page, "Location").fill("/run/elsewhere");
  await button(page, "Review").click();
  await refusal(page, /admin/);
  await checkView(page, "backup-form");
  await field(page, "Location").fill("/run/forms-backups");
  await page.getByLabel("How often").selectOption("Every hour");
  await review(page);
  await page.getByText("that last=24,daily=7,weekly=4 does not keep").waitFor();
  await deploy(page);
  await until("there is a dump", async () => /\.dump\.zst$/m.test((await lab("exec", 1, "ls", "/run/forms-backups")).stdout));
  await open();
  await page.getByLabel("How often").selectOption("Never");
  // Outside of the stack's locations, a schedule is the admin's.
  await swarm("stack", "limit", "forms-db", "--backup-location", "none");
  await button(page, "Review").click();
  await refusal(page, "keeps the labels that an admin has set");
  await swarm("stack", "limit", "forms-db", "--backup-location", "/run/forms-backups");
  await review(page);
  await deploy(page);
  assert.doesNotMatch(await swarm("service", "inspect", "--format", "{{json .Spec}}", "forms-db_db"), /backup\.schedule/);
  assert.match(await swarm("volume", "backups", "forms-db_db-data"), /\.dump\.zst/);
});

browserTest("a followed stack changes only when the form's patch is committed", async (t) => {
  const { url, commit } = await startGitServer(t), file = SITE.trimEnd().replaceAll("\n", "\r\n");
  await commit({ "compose.yaml": file });
  t.after(() => swarm("stack", "rm", "forms-git"));
  await swarm("stack", "follow", "--insecure", "--no-resolve-image", "forms-git", url);
  const page = await openDashboard(t, "#/stacks/forms-git/domains");
  await button(page, "Add domain").click();
  await field(page, "Domain").fill("http://git.forms.test");
  await field(page, "Container port").fill("8080");
  await review(page);
  await checkView(page, "domain-commit");
  const [download] = await Promise.all([page.waitForEvent("download"), button(page, "Download patch").click()]);
  assert.doesNotMatch(await swarm("service", "inspect", "forms-git_web"), /swarm\.route/);
  const folder = temporaryFolder(t), patched = applyPatch(folder, file, readFileSync(await download.path()));
  assert.equal(patched, [file, "    deploy:", "      labels:", "        swarm.route: http://git.forms.test", "        swarm.route.port: 8080"].join("\r\n"));
  await commit({ "compose.yaml": patched });
  await swarm("stack", "git", "check", "forms-git");
  await responds("git.forms.test", 200);
});

browserTest("git applies the patch between any two texts", async (t) => {
  const source = readFileSync(new URL("../../../src/pure/ui/pages/stack/line-difference.js", import.meta.url), "base64");
  const { unifiedDiff } = await import(`data:text/javascript;base64,${source}`), folder = temporaryFolder(t);
  let seed = 1;
  const pick = (...choices) => choices[(seed = (seed * 48271) % 2147483647) % choices.length];
  for (let round = 0; round < 100; round++) {
    const newline = pick("\n", "\r\n"), lines = Array.from({ length: pick(3, 12, 40) }, (_, index) => pick(`k${index}: 1`, `- ${index}`, `-- a/${index}`));
    const edited = lines.flatMap((line) => pick([], ["", line], [line, "+ new"], ...Array(12).fill([line])));
    const [before, after] = [lines, edited].map((all) => all.join(newline) + pick("", newline));
    if (before !== after) assert.equal(applyPatch(folder, before, unifiedDiff("./compose.yaml", before, after)), after);
  }
});
