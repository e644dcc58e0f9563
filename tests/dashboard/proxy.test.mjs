// `swarm dashboard`: who may use the proxy, what it forwards, and what it says when the daemon is unreachable.

import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { request } from "node:http";
import { connect, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { test } from "node:test";

import { browserTest, createAccount, IMAGE, MANAGER_URL, openDashboard, startDashboard, swarm, until } from "./support.mjs";

/** Sends a request with exactly this path, which `fetch` would normalize. */
async function send(origin, path, { body, ...options } = {}) {
  const [response] = await once(request(origin, { path, agent: false, ...options }).end(body), "response");
  return { status: response.statusCode, headers: response.headers, body: await text(response) };
}

/** Starts `swarm dashboard` and its session. `call` sends a request as the page does; an empty header is left out. */
async function startSession(t, ...globalFlags) {
  const { child, url } = await startDashboard(...globalFlags);
  t.after(() => child.kill());
  const { origin, search } = new URL(url);
  const { headers: { location, "set-cookie": [cookie] } } = await send(origin, `/${search}`);
  const session = { cookie: cookie.split(";")[0], "x-swarm-page": location.replace("/ui/#login=", ""), origin };
  const call = (method, path, changed = {}, body = undefined) =>
    send(origin, path, { method, body, headers: Object.fromEntries(Object.entries({ ...session, ...changed }).filter(([, value]) => value)) });
  return { origin, search, call };
}

function temporaryFolder(t) {
  const folder = mkdtempSync(join(tmpdir(), "dashboard-"));
  t.after(() => rmSync(folder, { recursive: true }));
  return folder;
}

test("only the holder of the single-use token is served, and only the dashboard's routes", async (t) => {
  const { origin, search, call } = await startSession(t);
  assert.match((await send(origin, "/")).body, /open the full URL/);
  assert.match((await send(origin, `/${search}`)).body, /already used/);
  const { headers } = await call("GET", "/ui/");
  assert.match(headers["content-security-policy"], /default-src 'none'/);
  assert.equal((await call("GET", "/ui/", { "if-none-match": headers.etag })).status, 304);
  assert.equal(JSON.parse((await call("GET", "/x/v1/me")).body).Name, "root");
  assert.equal((await call("GET", "/x/v1/me", { host: "example.org" })).status, 421);
  for (const changed of [{ cookie: "" }, { "x-swarm-page": "" }, { origin: "http://127.0.0.1:1" }]) {
    assert.equal((await call("GET", "/x/v1/me", changed)).status, 403, JSON.stringify(changed));
  }
  for (const path of ["/info", "/x/v1/nodes/host-1/engine/info", "/api/../info", "/ui/%2e%2e/info", "/x/v1//status"]) {
    assert.equal((await call("GET", path)).status, 403, path);
  }
  assert.equal((await call("POST", "/x/v1/backup")).status, 403);
  const scale = ["POST", "/api/containers/server-none/scale"];
  assert.equal((await call(...scale, { origin: "" }, '{"Replicas":1}')).status, 403);
  assert.equal((await call(...scale, {}, '{"Replicas":1}')).status, 404);
});

test("an account's token is used for a remote manager, and its end is reported", async (t) => {
  await createAccount(t, "server-remote", "viewer");
  const folder = temporaryFolder(t);
  const token = await swarm("token", "create", "server-remote", "--ca", join(folder, "ca.pem"));
  await until("the API port is open", () => once(connect(2376, new URL(MANAGER_URL).hostname).end().resume(), "connect").catch(() => false));
  Object.assign(process.env, { SWARM_TOKEN: token, DOCKER_CERT_PATH: folder });
  const { call } = await startSession(t, "-H", MANAGER_URL.replace("https", "tcp")).finally(() => {
    delete process.env.SWARM_TOKEN;
    delete process.env.DOCKER_CERT_PATH;
  });
  const me = JSON.parse((await call("GET", "/x/v1/me", { authorization: "Bearer other" })).body);
  assert.deepEqual([me.Name, me.Allowed, me.HasSession], ["server-remote", ["see-all"], false]);
  await swarm("user", "disable", "server-remote");
  await until("the reason is reported", async () => /server-remote is disabled/.test((await call("GET", "/x/v1/me")).body));
});

test("an unreachable daemon is reported with its address", async (t) => {
  const socket = join(temporaryFolder(t), "relay.sock");
  const relay = createServer((client) => {
    const daemon = connect(process.env.SWARM_SOCKET).on("error", () => {});
    client.on("error", () => {}).pipe(daemon).pipe(client);
  }).listen(socket).unref();
  const { call } = await startSession(t, "--socket", socket);
  relay.close();
  const { status, body } = await call("GET", "/x/v1/status");
  assert.equal(status, 502);
  assert.match(JSON.parse(body).message, /cannot reach the swarm daemon at .*relay\.sock/);
});

browserTest("the map is streamed over a WebSocket, and resumes from a revision", async (t) => {
  const page = await openDashboard(t);
  assert.equal(await page.getByRole("button", { name: "Log out" }).count(), 0);
  const follow = (query) => page.evaluate(async (parameters) => {
    const { readStream } = await import("/ui/lib/api.js");
    const lines = window.lines = [];
    readStream("/x/v1/map", parameters, (more) => lines.push(...more)).catch(() => {});
  }, query);
  const line = (matches) => until("a line arrives", async () => (await page.evaluate(() => window.lines)).find(matches));
  await follow({});
  await line((update) => update.Whole);
  const stack = "<b>server</b>";
  const id = await swarm("service", "create", "--detach", "--no-resolve-image", "--replicas", "0", "--name", "server-map",
    "--label", `com.docker.stack.namespace=${stack}`, IMAGE);
  t.after(() => swarm("service", "rm", id).catch(() => {}));
  const created = await line((update) => update.Services?.[id]);
  assert.deepEqual([created.Whole, created.Services[id].Stack], [undefined, stack]);

  await swarm("service", "rm", id);
  await follow({ since: created.Revision });
  assert.equal((await line((update) => update.Services?.[id] === null)).Whole, undefined);
});
