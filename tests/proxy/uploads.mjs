// Uploads to servers that respond without reading the body, and to routes that the proxy itself refuses. Every client must receive
// that response completely, and a connection that stays open must serve the next request.
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";

import { ADDRESS, SEED, connect, pick, send, valueOf, waitForRoute } from "./client.mjs";

/** @typedef {{host: string, status: number, path?: string, text?: string, headers?: import("./client.mjs").Header[]}} Target */

const CASES_PER_TARGET = 30;
// From a body that fits into the sockets' buffers to one that does not.
const BODIES = [100 << 10, 1 << 20, 8 << 20].map((size) => Buffer.alloc(size, "x"));
const REFUSALS = [307, 400, 401, 413, 413, 429, 500];

/**
 * @param {string} host
 * @param {string} then what early-server.mjs does after its response
 * @returns {() => Target}
 */
const server = (host, then, statuses = [200, ...REFUSALS], framings = ["length", "chunked", "none"]) => () => {
  const status = pick(statuses);
  return { host, status, path: `/?status=${status}&framing=${pick(framings)}&then=${then}`, text: "early response" };
};

/** @type {Record<string, () => Target>} */
const TARGETS = {
  "gunicorn with 413": server("gunicorn.test", "", [413]),
  "gunicorn with any status": server("gunicorn.test", ""),
  "gunicorn with threads": server("gthread.test", ""),
  "a server that closes": server("http1.test", "close"),
  "a server that resets": server("http1.test", "reset"),
  "a server that reads on": server("http1.test", "linger"),
  "a server that closes a keep-alive connection": server("http1.test", "close-unannounced", REFUSALS),
  "a server that stops reading": server("http1.test", "stop-reading", REFUSALS, ["length", "chunked"]),
  "an HTTP/2 server": server("http2.test", ""),
  "an error page": server("page.test", "reset", [413, 500]),
  "the proxy's body limit": () => ({ host: "small.test", path: "/?status=413", status: 413 }),
  "the proxy's other refusals": () =>
    pick([
      { host: "private.test", status: 401 },
      { host: "moved.test", status: 307 },
      { host: "unknown.test", status: 404 },
    ]),
  "too many headers": () => ({ host: "http1.test", status: 431, headers: Array(120).fill(["X-Many", "1"]) }),
};

/**
 * Uploads with curl, which reads while it sends, and stops sending after an error status.
 * @param {import("./client.mjs").Request} request
 */
function curl({ secure, version, host, path, headers, body, chunked }) {
  const lines = [["Host", host], ...headers].map(([name, value]) => `${name}: ${value}`);
  if (!valueOf(headers, "expect")) lines.push("Expect:");
  const options = [
    ...["--silent", "--show-error", "--insecure", "--noproxy", "*", "--max-time", "40", "--write-out", "%{http_code}"],
    version === "2" && !secure ? "--http2-prior-knowledge" : `--http${version}`,
    ...(chunked ? ["--upload-file", "-"] : ["--data-binary", "@-"]),
    ...lines.flatMap((line) => ["--header", line]),
  ];
  const { status, stdout, stderr } = spawnSync("curl", [...options, `${secure ? "https" : "http"}://${ADDRESS}${path}`], { input: body });
  assert.equal(status, 0, `${stderr}`.trim());
  return { status: Number(`${stdout}`.slice(-3)), body: `${stdout}`.slice(0, -3) };
}

/**
 * @param {import("./client.mjs").Request & Target} request
 * @param {boolean} withCurl
 */
async function check(request, withCurl) {
  const verify = ({ status, body }) => {
    assert.ok(status === request.status && body === (request.text ?? body), `received ${status} ${JSON.stringify(body)}`);
  };
  if (withCurl) return verify(curl(request));
  if (request.version !== "1.1") return verify(await send(request));
  const socket = connect(request);
  try {
    const response = await send(request, socket);
    verify(response);
    if (valueOf(response.headers, "connection") !== "close") verify(await send(request, socket));
  } finally {
    socket.destroy();
  }
}

for (const name of ["gunicorn", "gthread", "http1", "http2"]) await waitForRoute(80, `${name}.test`);
let failures = 0;
for (const [name, generate] of Object.entries(TARGETS)) {
  for (let number = 0; number < CASES_PER_TARGET; number++) {
    const target = generate();
    // Only HTTP/1 limits the number of headers.
    const version = pick(["1.0", "1.1", "1.1", "1.1", ...(target.headers ? [] : ["2", "2"])]);
    // Over HTTP/2, curl 7.88 handles only an error status whose body has a length and comes in one piece. It ends its upload
    // short of Content-Length, which resets the stream; it overlooks a response's end that precedes its own; and after a
    // complete 2xx response, it reads no window updates.
    const isOnePiece = !target.text || (target.host === "http1.test" && target.path.includes("=length"));
    const suitsCurl = version !== "2" || (isOnePiece && target.status >= 400);
    const [secure, withCurl, body] = [pick([true, false]), pick([suitsCurl, false, false]), pick(BODIES)];
    const [chunked, expects] = [pick([true, false]), pick([true, false, false])].map((it) => it && version !== "1.0");
    const headers = [...(target.headers ?? []), ...(expects ? [["Expect", "100-continue"]] : [])];
    const client = { version, secure, chunked, awaitsContinue: expects && pick([true, false]), method: pick(["POST", "PUT"]) };
    await check({ path: "/", ...target, ...client, port: secure ? 443 : 80, headers, body }, withCurl).catch((error) => {
      failures++;
      console.log(`${name}: ${error.message}\t${JSON.stringify({ ...client, withCurl, expects, size: body.length, path: target.path })}`);
    });
  }
}
assert.equal(failures, 0, `failed uploads with PROXY_SEED=${SEED}`);
