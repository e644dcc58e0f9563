// Notifications, the overview's notice about missing ones, and the signs of health while failures come and go.

import assert from "node:assert/strict";

import { startChat } from "../chat-support.mjs";
import { browserTest, button, checkView, createAccount, deployStack, dialogRemoved, IMAGE, openDashboard, swarm, until, visit } from "../support.mjs";

const stackFile = ({ web = "httpd -f", labels = "{}" } = {}) => `
services:
  web:
    image: ${IMAGE}
    command: "${web}"
    stop_signal: SIGKILL
    deploy: {labels: {swarm.route: told.test, swarm.route.port: 80}, update_config: {monitor: 1s}}
  db:
    image: ${IMAGE}
    command: [sh, -c, "echo rows | tee /data/rows /uploads/rows; exec sleep inf"]
    stop_signal: SIGKILL
    volumes: [data:/data, uploads:/uploads]
  report:
    image: ${IMAGE}
    command: [sh, -c, "echo no rows; exit 3"]
    deploy: {mode: replicated-job, restart_policy: {condition: none}, labels: {swarm.schedule: "30 2 29 2 *"}}
volumes: {data: {labels: ${labels}}, uploads: {}}
`;
const FAILING_BACKUP = '{swarm.backup.schedule: "* * * * *", swarm.backup.to: /var/backups/told, swarm.backup.dump: "false"}';

const precautions = (page) => page.getByRole("region", { name: "Precautions" });

async function confirm(page, label) {
  await button(page.getByRole("dialog"), label).click();
  await dialogRemoved(page);
}

/** After every change of the overview, records whether each of its signs says that something fails. */
const recordSigns = (page) => page.evaluate(() => {
  const signs = [".problems .notice.bad", ".verdict .bad", ".stat.bad", '#navigation [href="#/services"] .bad', '#navigation [href="#/stacks"] .bad'];
  const record = () => {
    const text = document.querySelector("#content").textContent;
    const seen = [...signs.map((sign) => document.querySelector(sign) !== null), !text.includes("none failing"), text.includes("of 3 failing")];
    window.signs.add(new Set(seen).size === 1 ? seen[0] : seen.join());
  };
  window.signs = new Set();
  record();
  new MutationObserver(record).observe(document.body, { subtree: true, childList: true, attributes: true, characterData: true });
});

browserTest("an admin is told of failures, and no sign contradicts them", async (t) => {
  const chat = await startChat(t);
  await deployStack(t, "told", stackFile());
  t.after(() => swarm("alert", "rm", "team").catch(() => {}));
  for (const volume of ["told_data", "told_uploads"]) t.after(() => until(`${volume} is removed`, () => swarm("volume", "rm", volume).catch(() => false)));
  const page = await openDashboard(t), dialog = page.getByRole("dialog");
  const deployer = await openDashboard(t, "#/", { token: await createAccount(t, "told-deployer", "deployer", "--stack", "told") });

  await t.test("the overview says once what is missing, to those who can add it", async () => {
    await precautions(page).getByText("Nobody would be told of a failure.").waitFor();
    await precautions(deployer).getByText("No backup is scheduled for told_data, told_uploads.").waitFor();
    await checkView(page, "precautions");
    await button(deployer, "Dismiss the note on backups").click();
    await deployer.reload();
    await deployer.getByText("none failing").waitFor();
    assert.equal(await precautions(deployer).count(), 0);
  });

  await t.test("a wrong address is refused, and a right one ends the notice", async () => {
    await button(page, "Add notification").click();
    await dialog.getByLabel("Address", { exact: true }).fill("chat.test/hook");
    await page.keyboard.press("Enter");
    await dialog.getByRole("alert").getByText("The address is not valid").waitFor();
    await dialog.getByText("Examples of addresses").click();
    await checkView(page, "notification-form");
    await dialog.getByLabel("Address", { exact: true }).fill(chat.address);
    await dialog.getByLabel("Reports on").selectOption("told");
    await confirm(page, "Add");
    assert.match(await swarm("alert", "ls"), /team +any problem +30s +stack told +no +slack/);
    await visit(page, "#/");
    await page.getByText("Nobody would be told").waitFor({ state: "detached" });
  });

  await t.test("all signs of a failed job change together", async () => {
    for (const tab of [page, deployer]) await recordSigns(tab);
    await assert.rejects(swarm("service", "run", "told_report"));
    for (const tab of [page, deployer]) {
      await tab.getByText("1 failing", { exact: true }).waitFor();
      assert.deepEqual(await tab.evaluate(() => [...window.signs]), [false, true]);
    }
    await checkView(deployer, "failed-job");
  });

  await t.test("a failed job, deploy and backup each send a message", async () => {
    await assert.rejects(deployStack(t, "told", stackFile({ web: "false", labels: FAILING_BACKUP })));
    for (const pattern of [/deploy.*told.*failed/i, /told_report.*failed/, /told_data is not backed up/]) await chat.waitFor(pattern);
    await precautions(page).getByText("No backup is scheduled for told_uploads.").waitFor();
    await visit(deployer, "#/volumes");
    await deployer.getByRole("row").filter({ hasText: "told_data" }).getByRole("img", { name: "needs attention" }).waitFor();
    await visit(deployer, "#/routes");
    await deployer.getByRole("row").filter({ hasText: "told.test" }).getByRole("img", { name: "failing" }).waitFor();
  });
});

browserTest("a notification is tested, changed and removed, and its address stays hidden", async (t) => {
  const chat = await startChat(t), name = "on-call-for-the-shop-and-all-of-its-suppliers-at-night-and-more";
  await swarm("alert", "set", name, "--to", chat.address);
  t.after(() => swarm("alert", "rm", name).catch(() => {}));
  const page = await openDashboard(t, "#/notifications", { token: await createAccount(t, "told-admin", "admin") }), dialog = page.getByRole("dialog");
  await button(page, `Change ${name}`).click();
  await dialog.getByLabel("Heartbeat URL").fill(chat.heartbeatUrl);
  await confirm(page, "Save");
  assert.match(await swarm("audit", "--who", "told-admin"), /Alerts/);

  chat.status = 404;
  await button(page, `Test ${name}`).click();
  await button(dialog, "Send").click();
  await dialog.getByRole("alert").getByText(/not delivered.*404/).waitFor();
  await confirm(page, "Cancel");
  await page.getByText("not delivered", { exact: true }).first().waitFor();
  await checkView(page, "notifications-failing");
  chat.status = 200;
  await button(page, `Test ${name}`).click();
  await confirm(page, "Send");
  await chat.waitFor(/test/);
  assert.ok(chat.heartbeats > 0);
  await page.getByText("delivered", { exact: true }).nth(1).waitFor();
  assert.doesNotMatch(await page.content() + await swarm("audit"), /s3cret/);

  await button(page, `Remove ${name}`).click();
  await confirm(page, "Remove");
  assert.doesNotMatch(await swarm("alert", "ls"), /on-call/);
  await page.getByText("Nobody is told of failures yet").waitFor();
  await checkView(page, "notifications-empty");
});

browserTest("a viewer is told why notifications are not theirs", async (t) => {
  const page = await openDashboard(t, "#/notifications", { token: await createAccount(t, "told-viewer", "viewer") });
  await page.getByText("Only admins manage notifications").waitFor();
  await button(page, "Add notification").press("Enter");
  await page.getByRole("status").getByText("This needs the role admin").waitFor();
});
