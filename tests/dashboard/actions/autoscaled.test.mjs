// An explicit scale of an autoscaled service, from the dashboard and from both command lines.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";

import { browserTest, createAccount, deployStack, IMAGE, openDashboard, swarm, until } from "../support.mjs";

const FILE = `
version: "3.8"
services:
  web: {image: ${IMAGE}, command: sleep inf, stop_signal: SIGKILL, deploy: {replicas: 2}}
`;

const docker = (...args) => execFileSync("docker", ["--host", `unix://${process.env.SWARM_SOCKET}`, ...args], { input: args.includes("-") ? FILE : "", stdio: "pipe" });
const replicas = async (service = "scaled_web") => JSON.parse(await swarm("service", "inspect", service))[0].Spec.Mode.Replicated.Replicas;

browserTest("every client scales within the limits, and no deploy of the same file undoes that", async (t) => {
  await deployStack(t, "scaled", FILE);
  await swarm("service", "autoscale", "--min", "1", "--max", "3", "--cpu", "90", "--down-cooldown", "1h", "scaled_web");
  const commands = [(count) => ["scale", `scaled_web=${count}`], (count) => ["update", "--replicas", String(count), "scaled_web"]];
  for (const [client, words] of [swarm, docker].flatMap((it) => commands.map((command) => [it, command]))) {
    const scale = async (count) => { await client("service", ...words(count), "--detach"); };
    for (const count of [1, 2]) {
      await scale(count);
      assert.equal(await replicas(), count, words(count).join(" "));
    }
    await assert.rejects(scale(4), /autoscaling keeps 1 to 3 replicas/);
  }

  const token = await createAccount(t, "scaled-deployer", "deployer", "--stack", "scaled");
  const page = await openDashboard(t, "#/services/scaled_web", { token }), dialog = page.getByRole("dialog");
  await page.getByRole("button", { name: "Scale" }).click();
  await dialog.getByRole("spinbutton").fill("4");
  await dialog.getByText("autoscaling keeps 1 to 3 replicas").waitFor();
  await dialog.getByRole("spinbutton").fill("3");
  await dialog.getByText("goes from 2 tasks to 3").waitFor();
  await dialog.getByRole("button", { name: "Scale" }).click();
  await until("three tasks run", async () => (await swarm("service", "ls", "--filter", "name=scaled_web")).includes("3/3"));

  const stockDeploy = () => docker("stack", "deploy", "--resolve-image", "never", "--compose-file", "-", "scaled");
  const unrelatedUpdate = () => docker("service", "update", "--detach", "--label-add", "team=a", "scaled_web");
  for (const change of [unrelatedUpdate, () => deployStack(t, "scaled", FILE, "--detach"), stockDeploy, stockDeploy]) {
    await change();
    assert.equal(await replicas(), 3, String(change));
  }
});

browserTest("a canary is scaled within the limits that it inherits, and paused by zero", async (t) => {
  t.after(() => swarm("service", "rm", "scaled"));
  await swarm("service", "create", "--detach", "--no-resolve-image", "--stop-signal", "KILL", "--name", "scaled", "--label", "swarm.route=scaled.test",
    "--label", "swarm.route.port=80", IMAGE, "httpd", "-f");
  await swarm("service", "autoscale", "--max", "2", "--cpu", "90", "--down-cooldown", "1h", "scaled");
  await swarm("service", "update", "--detach", "--no-resolve-image", "--canary", "10%", "--env-add", "VERSION=2", "scaled");
  assert.throws(() => docker("service", "scale", "--detach", "scaled-canary=9"), /swarm service autoscale scaled --off/);
  for (const count of [2, 1, 0, 1]) {
    await swarm("service", "scale", "--detach", `scaled-canary=${count}`);
    assert.equal(await replicas("scaled-canary"), count);
  }
});
