// The actions on the page of a service, each on a stack of the test's own.

import assert from "node:assert/strict";
import { IMAGE, accessibilityProblems, browserTest, createAccount, deployStack, dialogRemoved, openDashboard, screenshot, swarm, until } from "../support.mjs";

const inspect = async (name) => JSON.parse(await swarm("service", "inspect", name))[0];
const variables = async (name) => (await inspect(name)).Spec.TaskTemplate.ContainerSpec.Env.toSorted();

const web = (deploy) => `
services:
  web:
    image: ${IMAGE}
    command: [sh, -c, 'test "$$MODE" != broken || { echo the mode is broken; exit 4; }; exec httpd -f']
    stop_signal: SIGKILL
    environment: {MODE: blue, DB_PASSWORD: hunter2}
    deploy: ${deploy}`;

/** Opens the dialog of a button, lets `fill` use it, waits for a text of its plan, and confirms. */
async function act(page, button, expected, fill = async () => {}) {
  await page.getByRole("button", { name: button, exact: true }).click();
  const dialog = page.getByRole("dialog");
  await fill(dialog);
  await dialog.getByText(expected).waitFor();
  await screenshot(page, `service-${button}`);
  await dialog.locator("button.primary").click();
  await dialogRemoved(page);
}

browserTest("a deployer scales, stops, starts and removes a service", async (t) => {
  await deployStack(t, "service-scale", web("{replicas: 3}"));
  const token = await createAccount(t, "service-deployer", "deployer", "--stack", "service-scale");
  const page = await openDashboard(t, "#/services/service-scale_web", { token });
  await act(page, "Scale", "2 of the 3 tasks of service-scale_web stop.", async (dialog) => {
    await dialog.getByLabel("Replicas").fill("9999");
    await dialog.getByText("would stay pending").waitFor();
    await dialog.getByLabel("Replicas").fill("1");
  });
  await act(page, "Restart", "has only one task");
  await act(page, "Stop", "All tasks of service-scale_web stop");
  await page.getByText("stopped", { exact: true }).waitFor();
  await act(page, "Start", "goes from 0 tasks to 1");
  await page.getByText("healthy", { exact: true }).waitFor();
  await act(page, "Remove", "creates the service again");
  await assert.rejects(inspect("service-scale_web"));
});

browserTest("an edit respects a concurrent change, and a failed one is rolled back", async (t) => {
  const name = "service-edit_web";
  await deployStack(t, "service-edit", web("{replicas: 2, restart_policy: {delay: 60s}, update_config: {order: start-first}}"));
  const page = await openDashboard(t, `#/services/${name}`);
  await page.getByRole("button", { name: "Edit" }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByLabel("Value of MODE").fill("it's <b>green</b>");
  await dialog.getByText("undoes this change").waitFor();
  await dialog.getByText(`swarm service update --env-add 'MODE=it'\\''s <b>green</b>' ${name}`).waitFor();
  assert.deepEqual(await accessibilityProblems(page), []);
  await swarm("service", "update", "--detach", "--label-add", "team=a", name);
  await dialog.getByRole("button", { name: "Update" }).click();
  await dialog.getByText("was changed in the meantime").waitFor();
  assert.deepEqual(await variables(name), ["DB_PASSWORD=hunter2", "MODE=blue"]);
  await page.reload();

  await act(page, "Edit", "+ Env.MODE: broken", (form) => form.getByLabel("Value of MODE").fill("broken"));
  await page.getByText("The update is paused").waitFor();
  await page.getByText("the mode is broken", { exact: true }).waitFor();
  await screenshot(page, "service-paused");
  assert.deepEqual(await variables(name), ["DB_PASSWORD=hunter2", "MODE=broken"]);
  await act(page, "Roll back to the previous version", "+ Env.MODE: blue");
  await page.getByText("rolled back", { exact: true }).waitFor();
  await screenshot(page, "service-rolled-back");
  await until("no failure is shown", async () => (await page.locator("#content .badge.bad").count()) === 0);
  assert.equal((await inspect(name)).Spec.Labels.team, "a");
});

browserTest("a canary gets another share and is promoted", async (t) => {
  const name = "service-canary_web";
  await deployStack(t, "service-canary", web("{update_config: {monitor: 1s}, labels: {swarm.route: 'http://service-canary.test', swarm.route.port: 80}}"));
  await swarm("service", "update", "--canary", "10%", "--env-add", "MODE=green", name);
  const page = await openDashboard(t, `#/services/${name}`);
  await act(page, "Change share", "The canary gets 30%", (dialog) => dialog.getByLabel("Percentage of clients").fill("30"));
  await page.getByRole("cell", { name: "70 %" }).waitFor();
  await screenshot(page, "service-canary");
  await act(page, "Promote", "+ Env.MODE: green");
  await until("the canary is removed", () => inspect(`${name}-canary`).then(() => false, () => true));
  assert.ok((await variables(name)).includes("MODE=green"));

  await swarm("service", "update", "--detach", "--canary", "10%", "--env-add", "MODE=red", name);
  await act(page, "Abort", "gets all clients");
  await assert.rejects(inspect(`${name}-canary`));
});

browserTest("a cron job runs now, and its run links to its logs", async (t) => {
  await deployStack(t, "service-cron", `
services:
  report:
    image: ${IMAGE}
    command: echo the report is written
    deploy: {mode: replicated-job, labels: {swarm.schedule: "0 0 1 1 *"}}`);
  const page = await openDashboard(t, "#/services/service-cron_report/runs");
  await page.getByText("No runs yet").waitFor();
  await act(page, "Run now", "A new run of service-cron_report starts now.");
  await page.getByRole("cell", { name: "complete" }).waitFor();
  await screenshot(page, "service-runs");
  await page.getByRole("link", { name: "Logs of run 1" }).click();
  await page.getByText("the report is written", { exact: true }).waitFor();
});
