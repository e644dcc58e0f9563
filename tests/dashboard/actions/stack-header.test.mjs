// The actions in a stack's heading: deploy again, roll back, open the site, maintenance and removal.

import assert from "node:assert/strict";
import { TEST_ADDRESS } from "../git-support.mjs";
import { IMAGE, browserTest, button, checkView, createAccount, lab, openDashboard, swarm, until, visit } from "../support.mjs";

const runningTasks = (service) => swarm("service", "ps", "--quiet", "--filter", "desired-state=running", service);

/** Pushes an image to the cluster whose file /index.html has the text. */
const pushImage = (name, text) => lab("exec", 1, "sh", "-ec", `
  engine="docker -H unix:///run/docker.sock"
  $engine run --name header-image ${IMAGE} sh -c "echo $2 > /index.html"
  $engine commit header-image header-image && $engine rm header-image
  DOCKER_HOST=unix:///run/docker.sock "$0" image push header-image "$1"
  $engine rmi header-image`, process.env.SWARM_BIN, name, text);

browserTest("a deployer deploys a moved tag, rolls back, does maintenance and removes the stack", async (t) => {
  const stack = "header-of-a-stack-with-a-long-name", host = "a-site-with-a-rather-long-host-name.header.test", image = `${stack}/web:1`;
  await pushImage(image, "first");
  t.after(() => swarm("stack", "rm", stack).catch(() => {}));
  await swarm("stack", "deploy", "--compose-file", "-", stack, { input: `services:
  web:
    image: swarm.invalid/${image}
    command: httpd -f -h /
    stop_signal: SIGKILL
    deploy: {labels: {swarm.route: "http://${host}, http://www.${host}", swarm.route.port: 80}, update_config: {monitor: 1s}}
` });
  t.after(() => swarm("image", "rm", image).catch(() => {}));
  const token = await createAccount(t, "header-deployer", "deployer", "--stack", stack);
  const page = await openDashboard(t, `#/stacks/${stack}`, { token }), dialog = page.getByRole("dialog");
  const request = (name = host) => page.request.get("http://10.99.0.1/", { headers: { Host: name } });
  const serves = (text) => until(`the site says ${text}`, async () => (await (await request()).text()).trim() === text);
  const confirm = async (label, outcome) => {
    await button(dialog, label).click();
    await page.getByText(outcome).waitFor();
    await page.keyboard.press("Escape");
  };
  await serves("first");
  assert.equal(await page.getByRole("link", { name: "Open site" }).getAttribute("href"), `http://${host}`);
  await until("there is nothing to roll back", async () => /no earlier deploy/.test(await button(page, "Roll back").getAttribute("title")));

  const tasks = await runningTasks(`${stack}_web`);
  await button(page, "Deploy again").click();
  await confirm("Deploy", "Nothing has changed, so nothing was restarted.");
  assert.equal(await runningTasks(`${stack}_web`), tasks);
  await pushImage(image, "second");
  await button(page, "Deploy again").click();
  await dialog.getByText("+ Image").waitFor();
  await checkView(page, "header-deploy-again");
  await confirm("Deploy", `The stack ${stack} is deployed.`);
  await serves("second");
  await button(page, "Roll back").click();
  await confirm("Roll back", "is rolled back");
  await serves("first");

  await button(page, "Maintenance").click();
  await dialog.getByLabel("Allowed addresses").fill("the-office");
  await button(dialog, "Start maintenance").click();
  await dialog.getByRole("alert").getByText("the-office").waitFor();
  await checkView(page, "header-maintenance-form");
  assert.equal((await request()).status(), 200);
  await dialog.getByLabel("Allowed addresses").fill("");
  await confirm("Start maintenance", "Maintenance has begun");
  assert.deepEqual([(await request()).status(), (await request(`www.${host}`)).status()], [503, 503]);
  await button(page, "End maintenance").waitFor();
  await button(page, "Maintenance").click();
  await dialog.getByLabel(`www.${host}`).uncheck();
  await dialog.getByLabel("Allowed addresses").fill(TEST_ADDRESS);
  await confirm("Save", `Maintenance has begun for ${host}.`);
  assert.deepEqual([(await request()).status(), (await request(`www.${host}`)).status()], [200, 503]);
  await checkView(page, "header-maintenance");
  await visit(page, "#/routes");
  await checkView(page, "header-routes");
  await button(page, "End maintenance").click();
  await confirm("End maintenance", "Maintenance has ended");
  assert.equal((await request(`www.${host}`)).status(), 200);

  await visit(page, `#/stacks/${stack}`);
  await button(page, "Remove stack").click();
  await dialog.getByText(`${stack}_web`).waitFor();
  assert.ok(await button(dialog, "Remove").isDisabled());
  await dialog.getByLabel("to confirm").fill(stack);
  await confirm("Remove", `The stack ${stack} is removed.`);
  assert.ok(!(await swarm("service", "ls")).includes(stack));
});

browserTest("a stack without a stored file is restarted, and its job does not run again", async (t) => {
  const stack = "header-plain";
  t.after(() => swarm("stack", "rm", stack));
  const create = (name, ...rest) => swarm("service", "create", "--no-resolve-image", "--stop-signal=SIGKILL", "--update-monitor=1s",
    `--label=com.docker.stack.namespace=${stack}`, `--name=${stack}_${name}`, ...rest);
  await Promise.all([create("web", IMAGE, "sleep", "1000"), create("job", "--restart-condition=on-failure", "--detach", IMAGE, "true")]);
  await until("the job has completed", async () => /Complete/.test(await swarm("service", "ps", `${stack}_job`)));
  const tasks = await runningTasks(`${stack}_web`), page = await openDashboard(t, `#/stacks/${stack}`), dialog = page.getByRole("dialog");
  await button(page, "Deploy again").click();
  await dialog.getByText("has no stored file").waitFor();
  await checkView(page, "header-restart");
  await button(dialog, "Restart").click();
  await page.getByText("The restart of 1 service has begun.").waitFor();
  await until("the task is replaced", async () => !["", tasks].includes(await runningTasks(`${stack}_web`)));
});
