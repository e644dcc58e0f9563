// A team's first month on one new host, with PostgreSQL: once as an admin, and once as the deployer of a stack.
//
// Every change is made in the browser. The command line only checks effects. Each job begins on the overview, and the page counts the
// clicks until the job's form or answer is shown. The lab is not cleaned up.

import assert from "node:assert/strict";
import { mkdtempSync } from "node:fs";
import { get } from "node:http";
import { join } from "node:path";

import { startChat } from "../chat-support.mjs";
import { fillRepository, startGitServer } from "../git-support.mjs";
import { IMAGE, browserTest, button, fileEditor, importImage, lab, openDashboard, screenshot, swarm, until, visit } from "../support.mjs";
import { enter, shows } from "../terminal-support.mjs";

const MAX_CLICKS = 3;
const POSTGRES = "postgres:17-alpine";
const FILE = `services: # of the team
  migrate:
    image: ${POSTGRES}
    entrypoint: [echo, no tables yet]
    deploy: {mode: replicated-job}
  web:
    image: ${IMAGE}
    command:
      - sh
      - -c
      - |
        if grep -q revoked /run/secrets/key; then echo the key is revoked; exit 1; fi
        echo $$GREETING >/tmp/index.html; httpd -p 8080 -h /tmp; echo listening
        until [ -e /tmp/crash ]; do sleep 0.2; done; cat /tmp/crash; exit 7
    environment: {GREETING: "\${GREETING:-hello}"}
    secrets: [key]
    stop_signal: SIGKILL
    depends_on: {migrate: {condition: service_completed_successfully}}
    deploy: {update_config: {monitor: 1s}}
secrets: {key: {x-generate: true}}
`;

const menu = (name) => (page) => page.getByRole("navigation", { name: "Main" }).getByRole("link", { name });
const tab = (name) => (page) => page.getByRole("navigation", { name: "Views" }).getByRole("link", { name });
const link = (name) => (page) => page.locator("#content").getByRole("link", { name: new RegExp(`^${name}(?![-.\\w]| #)`) });
const press = (name) => (page) => button(page.locator("#content"), name);

/** Requests a site from the reverse proxy, and returns the status with the location or the text. */
const request = (host, auth) => new Promise((resolve) => {
  get("http://10.99.0.1/", { headers: { host }, auth, agent: false }, async (response) => {
    const body = (await response.toArray().catch(() => [])).join("");
    resolve(`${response.statusCode} ${response.headers.location ?? body}`);
  }).on("error", () => resolve(""));
});
const responds = (host, start, auth) => until(`${host} responds with ${start}`, async () => (await request(host, auth)).startsWith(start));

/** Returns the steps that jobs consist of, for one person and their stack. */
function stepsOf(page, stack) {
  const dialog = page.getByRole("dialog"), clicks = [];
  const steps = {
    page, dialog, stack, clicks,
    /** Clicks from the overview to where a job is done. */
    async begin(...targets) {
      await page.keyboard.press("Escape");
      await visit(page, "#/");
      await page.evaluate(() => { window.clicks = 0; document.onpointerdown = () => { window.clicks += 1; }; });
      for (const target of targets) await target(page).first().click();
      clicks.push(await page.evaluate(() => window.clicks));
    },
    async fill(fields) {
      for (const [label, value] of Object.entries(fields)) await dialog.getByLabel(label, { exact: true }).fill(value);
    },
    /** Presses a button of the dialog, and waits for a text in it, or until it closes. */
    async confirm(label, outcome) {
      await button(dialog, label).click();
      const expected = outcome ? dialog.getByText(outcome) : page.locator("body:not(:has(dialog[open]))");
      await expected.or(dialog.getByRole("alert")).first().waitFor({ timeout: 180000 });
      assert.deepEqual(await dialog.getByRole("alert").allTextContents(), []);
    },
    deploy: (label = "Deploy") => steps.confirm(label, `The stack ${stack} is deployed`),
    async reviewAndDeploy() {
      await steps.confirm("Review", /^Back$/);
      await steps.deploy();
    },
    askNoRegistry: () => page.getByLabel("without asking a registry").check(),
    /** Replaces one of the first lines of the stack's file, and opens the plan. */
    async replaceLine(line, text) {
      await steps.begin(link(stack), tab("File"));
      await fileEditor(page).locator(".cm-line", { hasText: line }).first().click();
      for (const key of ["End", "Shift+Home"]) await page.keyboard.press(key);
      await page.keyboard.insertText(text);
      await steps.askNoRegistry();
      await button(page, "Plan").click();
    },
    async query(text, answer) {
      await steps.begin(link(`${stack}_db`), tab("Terminal"), press("Database console"));
      await shows(page, "app=#");
      await enter(page, text);
      await shows(page, answer);
    },
    serves: (text) => responds(`${stack}.test`, text, "team:hunter2"),
  };
  return steps;
}

const JOBS = {
  async "deploy the first stack"({ page, stack, begin, askNoRegistry, deploy }) {
    await begin(link("New stack"));
    await page.getByLabel("Name", { exact: true }).fill(stack);
    await fileEditor(page).fill(FILE);
    await askNoRegistry();
    await button(page, "Plan").click();
    await deploy();
  },

  async "add a domain with a password and a redirect"({ dialog, stack, begin, fill, reviewAndDeploy, serves }) {
    await begin(link(stack), tab("Domains"), press("Add domain"));
    await dialog.getByLabel(/^Service/).selectOption("web");
    await dialog.getByRole("checkbox", { name: "password" }).check();
    await fill({ Domain: `http://${stack}.test`, "Container port": "8080", "Redirect from": `http://www.${stack}.test`, User: "team", Password: "hunter2" });
    await reviewAndDeploy();
    await serves("200 hello");
    await responds(`${stack}.test`, "401");
    assert.match(await request(`www.${stack}.test`), new RegExp(`^30. http://${stack}.test/`));
  },

  async "add a database"({ dialog, stack, begin, askNoRegistry, reviewAndDeploy }) {
    await begin(link(stack), press("Add database"));
    for (const name of ["migrate", "web"]) await dialog.getByRole("checkbox", { name, exact: true }).check();
    await askNoRegistry();
    await reviewAndDeploy();
  },

  async "run a migration"({ replaceLine, deploy }) {
    await replaceLine("no tables yet", `entrypoint: [psql, -c, "create table if not exists orders (item text)"]`);
    await deploy();
  },

  "reach the database": ({ query }) => query("insert into orders values ('teapot');", "INSERT 0 1"),

  async "run a command in a shell"({ page, stack, begin }) {
    await begin(link(`${stack}_web`), tab("Terminal"), press("Connect"));
    await page.getByText("connected to sh").waitFor();
    await enter(page, "echo out of stock >/tmp/crash");
    await until("the task fails", async () => /exit \(7\)/.test(await swarm("service", "ps", "--no-trunc", `${stack}_web`)));
  },

  async "change a variable"({ stack, dialog, begin, deploy, serves }) {
    await begin(link(stack), tab("Variables"), press("Edit GREETING"));
    await dialog.getByRole("textbox").fill("welcome");
    await dialog.getByText("+ Env.GREETING: welcome").waitFor();
    await deploy("Save");
    await serves("200 welcome");
    await responds(`${stack}.test`, "401");
  },

  async "change a secret"({ stack, begin, fill, confirm }) {
    await begin(link(stack), tab("Variables"), press(`Replace ${stack}_key`));
    await fill({ Value: "rotated", [`Type ${stack}_key to confirm`]: `${stack}_key` });
    await confirm("Replace", "These services restart");
    await until("the task has the value", async () => await swarm("exec", `${stack}_web`, "cat", "/run/secrets/key").catch(() => "") === "rotated");
  },

  async "read logs and load"({ page, stack, begin }) {
    await begin(link(stack), tab("Logs"));
    await page.getByRole("log").getByText("listening").first().waitFor();
    await begin(link(`${stack}_db`), tab("Metrics"));
    await page.locator("#content canvas").first().waitFor();
  },

  async "schedule a backup"({ stack, dialog, begin, fill, reviewAndDeploy }, { backups, role }) {
    await begin(menu("Volumes"), link(`${stack}_db-data`), press(/schedule/i));
    if (role === "admin") await fill({ Location: backups });
    else await until("the allowed location is suggested", async () => await dialog.getByLabel("Location", { exact: true }).inputValue() === backups);
    await reviewAndDeploy();
    await until("there is a dump", async () => /\.dump\.zst/.test(await swarm("volume", "backups", `${stack}_db-data`)));
  },

  async "restore a backup"({ stack, dialog, begin, confirm, query }) {
    await query("delete from orders;", "DELETE 1");
    await begin(menu("Volumes"), link(`${stack}_db-data`), press("Restore"));
    await dialog.getByLabel("to confirm").fill(`${stack}_db-data`);
    await confirm("Restore", /^Restored$/);
    await query("select * from orders;", "teapot");
  },

  async "add and run a cron job"({ page, stack, begin, replaceLine, deploy, confirm }) {
    await replaceLine("# of the team", `services:
  report:
    image: ${IMAGE}
    command: [sh, -c, "echo no printer; exit 3"]
    deploy: {mode: replicated-job, restart_policy: {condition: none}, labels: {swarm.schedule: 30 2 29 2 *}}`);
    await deploy();
    await begin(link(`${stack}_report`), press("Run now"));
    await confirm("Run");
    await page.getByLabel("Last output").getByText("no printer").first().waitFor();
  },

  async "deploy a new image tag during maintenance"({ stack, begin, fill, confirm, askNoRegistry, reviewAndDeploy, serves }) {
    await begin(link(stack), press("Maintenance"));
    await confirm("Start maintenance");
    await begin(link(stack), press(`Change image of ${stack}_web`));
    await fill({ Image: `${IMAGE}:2` });
    await askNoRegistry();
    await reviewAndDeploy();
    assert.match(await swarm("service", "ls", "--filter", `name=${stack}_web`), /test:2/);
    await serves("503");
    await begin(link(stack), press("End maintenance"));
    await confirm("End maintenance");
    await serves("200 welcome");
  },

  async "roll back"({ stack, begin, confirm, serves }) {
    await begin(link(stack), press("Roll back"));
    await confirm("Roll back", "is rolled back");
    assert.doesNotMatch(await swarm("service", "ls", "--filter", `name=${stack}_web`), /test:2/);
    await serves("200 welcome");
    assert.equal(await swarm("exec", `${stack}_web`, "cat", "/run/secrets/key"), "rotated");
  },

  async "find an earlier crash"({ page, stack, begin }) {
    await begin(link(`${stack}_web`));
    await page.locator(".crash", { hasText: "status 7" }).getByText("out of stock").waitFor();
  },

  // The admin's notification covers the deployer's stack too.
  async "be told of a failed job"({ page, stack, begin, fill, confirm }, { chat, role }) {
    if (role === "admin") {
      await begin(menu("Notifications"), press("Add notification"));
      await fill({ Address: chat.address });
      await confirm("Add");
    } else {
      await begin(menu("Notifications"));
      assert.match(await button(page, "Add notification").getAttribute("title"), /needs the role admin/);
    }
    await chat.waitFor(new RegExp(`${stack}_report.*failed`));
  },

  async "deploy by git push"({ page, dialog, stack, begin, confirm, serves, query }, { repository }) {
    await begin(link(stack), tab("File"));
    await page.context().grantPermissions(["clipboard-read"]);
    for (const key of ["Control+a", "Control+c"]) await fileEditor(page).press(key);
    const file = await page.evaluate(() => navigator.clipboard.readText());
    const commit = repository.commit({ "compose.yml": file.replace("echo $$", "echo pushed $$$$") });
    await begin(link(stack), tab("Settings"), press("Follow a repository"));
    await fillRepository(dialog, repository.url);
    await confirm("Deploy");
    await page.getByText(`deployed ${commit}`, { exact: true }).waitFor();
    await serves("200 pushed welcome");
    await query("select * from orders;", "teapot");
  },

  async "be told that the site is down"({ stack, begin, fill, confirm, serves }, { chat }) {
    await begin(link(stack), tab("Variables"), press(`Replace ${stack}_key`));
    await fill({ Value: "revoked", [`Type ${stack}_key to confirm`]: `${stack}_key` });
    await confirm("Replace", "These services restart");
    await serves("503");
    await chat.waitFor(new RegExp(`${stack}_web.*the key is revoked`));
  },
};

/** Gives a colleague an account for a stack, with what the stack needs, and returns the token. */
async function inviteDeployer({ page, dialog, begin, fill, confirm }, stack, { repository, backups }) {
  await begin(menu("Access"), press("Add an account"));
  await fill({ Name: "colleague" });
  await confirm("Add");
  await button(page, "Grant a role").click();
  await dialog.getByLabel(/^Role/).selectOption("deployer");
  await dialog.getByLabel("Scope").selectOption("stack");
  await dialog.getByLabel("May open terminals").check();
  await fill({ Stack: stack });
  await confirm("Grant");
  await button(page, "Limits").click();
  await fill({ "Git repositories": repository.url, "Backup locations": backups });
  await confirm("Save");
  await button(page, "Create a token").click();
  await button(dialog, "Create").click();
  return dialog.locator(".new-token").textContent();
}

/** Does the jobs in order. Each builds on those before it, so the first failure ends the month. */
async function doJobs(t, steps, team) {
  for (const [name, job] of Object.entries(JOBS)) {
    steps.clicks.length = 0;
    await job(steps, team).catch((cause) => {
      throw new Error(`${team.role}: ${name}`, { cause });
    }).finally(() => screenshot(steps.page, `${team.role} ${name}`));
    t.diagnostic(`${team.role}: ${name}: ${steps.clicks.join(", ")} clicks`);
    assert.ok(steps.clicks.length > 0 && steps.clicks.every((count) => count >= 1 && count <= MAX_CLICKS), name);
  }
}

browserTest("an admin and a deployer each do the month's 18 jobs, every one begun within three clicks", async (t) => {
  await importImage(POSTGRES);
  await lab("exec", 1, "docker", "-H", "unix:///run/docker.sock", "tag", IMAGE, `${IMAGE}:2`);
  const chat = await startChat(t), backups = mkdtempSync(join(process.env.LAB_STATE, "backups-"));
  const admin = stepsOf(await openDashboard(t), "shop");
  await doJobs(t, admin, { role: "admin", chat, backups, repository: await startGitServer(t) });

  const team = { role: "deployer", chat, backups, repository: await startGitServer(t) };
  const token = await inviteDeployer(admin, "blog", team);
  await doJobs(t, stepsOf(await openDashboard(t, "#/", { token }), "blog"), team);
  const records = await swarm("audit", "--who", "colleague");
  for (const object of ["blog_web", "blog_key", "blog_db-data"]) assert.ok(records.includes(object), records);
});
