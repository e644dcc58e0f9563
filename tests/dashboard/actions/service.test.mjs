import assert from "node:assert/strict";

import { IMAGE, browserTest, checkView, createAccount, deployStack, importImage, openDashboard, swarm, until } from "../support.mjs";
import { connect, enter, shows } from "../terminal-support.mjs";

const FILE = `services:
  worker:
    image: ${IMAGE}
    command: [sh, -c, 'until [ -e /tmp/crash ]; do sleep 0.2; done; cat /tmp/crash; exit 7']
    stop_signal: SIGKILL
    deploy: {restart_policy: {delay: 0s}, update_config: {monitor: 1ms}}
`;

browserTest("a crash stays on the service's page after updates, and a viewer learns why the buttons do nothing", async (t) => {
  await deployStack(t, "crashes", FILE);
  const page = await openDashboard(t, "#/services/crashes_worker/terminal");
  await connect(page);
  await enter(page, "echo $((6 * 7))");
  await shows(page, "42");
  await enter(page, "echo '<b>out of stock</b>' >/tmp/crash");
  await until("the task fails", async () => /exit \(7\)/.test(await swarm("service", "ps", "--no-trunc", "crashes_worker")));
  for (let update = 0; update < 6; update += 1) await swarm("service", "update", "--no-resolve-image", "--env-add", `N=${update}`, "crashes_worker");
  await shows(page, "42");

  const token = await createAccount(t, "crashes-viewer", "viewer", "--stack", "crashes");
  const viewer = await openDashboard(t, "#/services/crashes_worker", { token });
  await viewer.locator(".crash").getByText("<b>out of stock</b>").waitFor();
  assert.match(await viewer.locator(".crash summary").textContent(), /status 7/);
  await viewer.getByRole("button", { name: "Restart", disabled: true }).focus();
  await viewer.keyboard.press("Enter");
  await viewer.getByRole("status").getByText("needs the role deployer for the stack crashes").waitFor();
  assert.equal(await viewer.getByRole("dialog").count(), 0);
  await checkView(viewer, "crash");
});

/** For each image: its settings, a health check, a query, and the answer, which shows that the client has logged in. */
const DATABASES = {
  "postgres:17-alpine": [
    "environment: {POSTGRES_USER: shop, POSTGRES_DB: orders, POSTGRES_PASSWORD_FILE: /run/secrets/password}", "pg_isready -h localhost",
    "select user || '@' || current_database();", "shop@orders",
  ],
  "mariadb:11": [
    "environment: {MARIADB_DATABASE: orders, MARIADB_ROOT_PASSWORD_FILE: /run/secrets/password, MARIADB_USER: shop, MARIADB_PASSWORD: other}",
    "netstat -ltn | grep :3306", "select concat('in-', database());", "in-orders",
  ],
  "redis:7-alpine": [
    `environment: {REDIS_PASSWORD_FILE: /run/secrets/password}, command: [sh, -c, 'redis-server --requirepass "$$(cat /run/secrets/password)"']`,
    "netstat -ltn | grep :6379", "ping", "PONG",
  ],
};

for (const [image, [settings, check, query, answer]] of Object.entries(DATABASES)) {
  browserTest(`the database console logs in to ${image}`, async (t) => {
    const stack = `console-${image.split(":")[0]}`;
    await importImage(image);
    await deployStack(t, stack, `secrets: {password: {x-generate: true}}
services:
  db: {image: "${image}", ${settings}, secrets: [password], stop_signal: SIGKILL,
    healthcheck: {test: "${check}", interval: 1s, start_period: 2m}, deploy: {placement: {constraints: [node.hostname==host-1]}}}`);
    const page = await openDashboard(t, `#/services/${stack}_db/terminal`);
    await page.getByRole("button", { name: "Database console" }).click();
    await shows(page, /[>#] /);
    await enter(page, query);
    await shows(page, answer);
  });
}
