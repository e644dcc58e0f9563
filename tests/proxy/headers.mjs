// Sends generated requests through the built-in proxy and through Traefik, and compares all that the task, the authentication
// service, the error page's service and the client receive. Only the differences in differences.mjs are allowed.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { gunzipSync } from "node:zlib";

import { SEED, get, pick, send, valueOf, waitForRoute } from "./client.mjs";
import { DIFFERENCES } from "./differences.mjs";

/** @typedef {Omit<import("./client.mjs").Request, "port"> & {route: string, trusted: boolean, websocket: boolean}} Case */

const CASES_PER_ROUTE = 50;
const PORTS = { ours: [80, 443], traefik: [8080, 8443] };
const read = (path) => readFileSync(new URL(path, import.meta.url), "utf8");
const ROUTES = [...read("headers.yml").matchAll(/Host\(`(\w+)/g)].map(([, name]) => name).concat("unknown");

// A request gets at most one entry of each list; `|` separates the headers of an entry.
const REQUEST_HEADERS = [
  ["X-Forwarded-For: 192.0.2.1", "X-Forwarded-For: 192.0.2.1, 2001:db8::1|X-Forwarded-For: 192.0.2.2"],
  ["https", "https", "http", "wss", ""].map((value) => `X-Forwarded-Proto: ${value}`),
  ["X-Forwarded-Host: outer.test", "X-Forwarded-Host: outer.test:444", "X-Forwarded-Host: "],
  ["X-Forwarded-Port: 444", "X-Forwarded-Port: "],
  ["X-Real-Ip: 192.0.2.3", "X-Real-Ip: "],
  ["X-Forwarded-Prefix: /outer", "X-Forwarded-Server: balancer", "X-Forwarded-Uri: /u|X-Forwarded-Method: PUT"],
  ["X-Scheme: https|X-Forwarded-Scheme: https", "X-Forwarded-Tls-Client-Cert: c", "X-Replaced-Path: /old"],
  ["Forwarded: for=192.0.2.4", "X-Forwarded-User: root", "X_Forwarded_For: 192.0.2.5", "Proxy: p.test", "Remote-User: root"],
  ["X-Twice: 1|X-Twice: 2", "x-lower: a|X-UPPER: B", "X-Empty: ", "X_custom: 1", "Via: 1.1 cdn"],
  ["Cookie: a=1; b=2", "Cookie: a=1|Cookie: b=2"],
  ["User-Agent: test", "Accept: text/html", "Range: bytes=0-", "Pragma: no-cache", 'If-None-Match: "1"'],
  ["Accept-Encoding: gzip", "Accept-Encoding: gzip, deflate", "Accept-Encoding: identity"],
  [`Authorization: Basic ${btoa("user:secret")}`],
  ["Proxy-Authorization: Basic eDp5", "TE: trailers"],
  ["Origin: https://app.test", "Origin: https://other.test"].map((origin) => `${origin}|Access-Control-Request-Method: PUT`),
  ["Access-Control-Request-Headers: x-a"],
];
const HOP_BY_HOP_HEADERS = [
  "Connection: close",
  "Connection: keep-alive|Keep-Alive: timeout=5|Proxy-Connection: keep-alive",
  "Connection: X-Hop|Connection: x-twice|X-Hop: 1",
  "Connection: X-Forwarded-For, X-Real-Ip, X-Forwarded-Host",
  "Connection: TE|TE: gzip|TE: trailers",
  "Upgrade: websocket",
];
const WEBSOCKET_HEADERS = "Upgrade: websocket|Sec-WebSocket-Key: MDEyMzQ1Njc4OWFiY2RlZg==|Sec-WebSocket-Version: 13";
const RESPONSE_HEADERS = [
  ["Content-Type: text/html", "content-type: application/json", "Content-Type: image/png"],
  ["Set-Cookie: a=1|Set-Cookie: session=2", "X-Twice: 1|X-Twice: 2", "X-Empty: "],
  ["Server: app", "Date: Thu, 01 Jan 1970 00:00:00 GMT", "Location: /next", 'ETag: "1"|Accept-Ranges: bytes'],
  ["Vary: Cookie", "Vary: Origin", "Vary: Accept-Encoding"],
  ["X-Frame-Options: SAMEORIGIN", "Access-Control-Allow-Origin: https://own.test", "Strict-Transport-Security: max-age=1"],
];
const HOP_BY_HOP_RESPONSE_HEADERS = ["Keep-Alive: timeout=5", "Proxy-Authenticate: Basic", "Upgrade: h2", "Connection: X-Hop|X-Hop: 1"];

/** @param {string[][]} lists */
const someOf = (lists) => lists.flatMap((list) => (pick([true, false]) ? pick(list).split("|") : []));

/**
 * @param {boolean} websocket
 * @returns {[head: string, body: string]} what the task responds
 */
function generateResponse(websocket) {
  if (websocket) return ["HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Accept: a", ""];
  const status = pick(["200 OK", "200 OK", "200 OK", "302 Found", "404 Not Found", "500 Oops", "204 No Content", "304 Not Modified"]);
  const text = "<html>".repeat(pick([1, 500]));
  const framings = [
    ["1.1", [`Content-Length: ${text.length}`], text],
    ["1.1", ["Transfer-Encoding: chunked"], `${text.length.toString(16)}\r\n${text}\r\n0\r\n\r\n`],
    ["1.0", [], text],
  ];
  const [version, framing, body] = /^[23]04/.test(status) ? ["1.1", [], ""] : pick(framings);
  const headers = someOf([...RESPONSE_HEADERS, HOP_BY_HOP_RESPONSE_HEADERS]);
  return [[`HTTP/${version} ${status}`, "Connection: close", ...framing, ...headers].join("\r\n"), body];
}

/**
 * @param {string} route
 * @returns {Case}
 */
function generate(route) {
  const [version, secure, trusted] = [pick(["1.0", "1.1", "1.1", "2"]), pick([true, false]), pick([true, false])];
  const websocket = version === "1.1" && pick([true, false, false, false]);
  const method = websocket ? "GET" : pick(["GET", "GET", "HEAD", "POST", "PUT", "DELETE", "OPTIONS"]);
  const lines = someOf(REQUEST_HEADERS);
  if (websocket) lines.push(pick(["Connection: Upgrade", "Connection: keep-alive, Upgrade"]), ...WEBSOCKET_HEADERS.split("|"));
  else if (version !== "2") lines.push(...someOf([HOP_BY_HOP_HEADERS]));
  const headers = [...lines.map((line) => line.split(": ")), ["X-Response", JSON.stringify(generateResponse(websocket))]];
  const host = route + pick([".test", ".test", ".test:80", ".test:443", ".test:8000", ".TEST"]);
  const body = websocket || method === "HEAD" ? undefined : pick([undefined, Buffer.from("body")]);
  const chunked = version !== "1.0" && pick([true, false]);
  const [path, from] = [pick(["/a/b/c", "/a/b/c%20d?e=f&g", "/"]), trusted ? "10.99.0.253" : "10.99.0.254"];
  return { route, version, secure, trusted, websocket, method, host, path, headers, body, chunked, from };
}

/**
 * @param {"ours" | "traefik"} proxy
 * @param {Case} sent
 * @param {number} number
 * @returns {Promise<Record<string, import("./client.mjs").Header[]>>} what each receiver saw
 */
async function observe(proxy, sent, number) {
  const id = `${process.pid}-${proxy}-${number}`;
  const request = { ...sent, port: PORTS[proxy][Number(sent.secure)], headers: [...sent.headers, ["X-Case", id]] };
  const { version, status, headers, body } = await send(request);
  const text = body && valueOf(headers, "content-encoding") ? gunzipSync(Buffer.from(body, "latin1")).toString() : body;
  const client = [...headers, [":version", version], [":status", `${status}`], [":body", text]];
  return { client, ...JSON.parse((await get(80, "plain.test", `/seen/${id}`)).body) };
}

/**
 * Returns a header's value without what varies between two requests or has no meaning.
 * @param {import("./client.mjs").Header[]} headers
 * @param {string} name
 */
function comparable(headers, name) {
  const value = valueOf(headers, name);
  if (value === undefined) return value;
  if (name === "x-case" || name === "retry-after" || (name === "date" && !value.includes("1970"))) return "present";
  if (name === "vary") return [...new Set(value.split(/\n|, ?/))].sort().join();
  if (name !== "set-cookie") return value;
  const cookies = value.replace(/task=\w+(.*)/, (_, attributes) => `task${attributes.toLowerCase().split("; ").sort()}`);
  return cookies.split("\n").sort().join("\n");
}

/**
 * @param {Case} sent
 * @param {number} number
 * @returns {Promise<import("./differences.mjs").Difference[]>}
 */
async function compare(sent, number) {
  // Under load, Traefik now and then drops a response to a request with a body.
  const askTraefik = () => observe("traefik", sent, number);
  const attempts = [observe("ours", sent, number), askTraefik().catch(askTraefik).catch(askTraefik)];
  const seen = await Promise.all(attempts.map((it, at) => it.catch((error) => ({ client: [[":error", `${at}: ${error}`]] }))));
  return ["task", "auth", "page", "client"].flatMap((receiver) => {
    const both = seen.map((it) => it[receiver] ?? []);
    return [...new Set(both.flat().map(([name]) => name.toLowerCase()))].flatMap((name) => {
      const values = both.map((headers) => comparable(headers, name));
      const spellings = both.map((headers) => headers.find(([other]) => other.toLowerCase() === name)?.[0]);
      const pairs = [[name, ...values], ...(spellings.includes(undefined) ? [] : [[":spelling", ...spellings]])];
      const differing = pairs.filter(([, ours, traefik]) => ours !== traefik);
      return differing.map(([what, ours, traefik]) => ({ receiver, name: what, ours, traefik, sent, seen: seen[0] }));
    });
  });
}

for (const [port] of Object.values(PORTS)) await waitForRoute(port, "plain.test");
// Uses up the rate limit, which Traefik counts for each entry point.
for (const ports of Object.values(PORTS)) {
  const request = { version: "1.1", method: "GET", host: "limit.test", path: "/", headers: [] };
  for (const port of ports) await send({ ...request, port, secure: port === ports[1] });
}
const unexplained = new Map();
const unused = new Set(Object.keys(DIFFERENCES));
const cases = ROUTES.flatMap((route) => Array.from({ length: CASES_PER_ROUTE }, () => generate(route)));
for (const [number, sent] of cases.entries()) {
  // Traefik limits the rate of the load balancer, and the built-in proxy that of each client behind it.
  if (sent.route === "limit" && sent.trusted) continue;
  for (const difference of await compare(sent, number)) {
    const { receiver, name, ours, traefik } = difference;
    const reason = Object.keys(DIFFERENCES).find((key) => DIFFERENCES[key](difference));
    unused.delete(reason);
    if (reason) continue;
    const [a, b] = [ours, traefik].map((value) => JSON.stringify(value?.slice(0, 60)));
    unexplained.set(`${receiver} ${name}: ours ${a}, Traefik ${b}`, sent);
  }
}
for (const [difference, sent] of [...unexplained].sort()) console.log(`${difference}\t${JSON.stringify(sent).replace(/(<html>)+/, "…")}`);
assert.equal(unexplained.size, 0, `unexplained differences with PROXY_SEED=${SEED}`);
// Not a failure, because it depends on the seed and on Traefik's version.
for (const reason of unused) console.log(`no difference in: ${reason}`);
const manual = read("../../docs/network/traefik.md");
for (const reason of Object.keys(DIFFERENCES)) assert.ok(manual.includes(`\n| ${reason} |`), `the manual does not list: ${reason}`);
