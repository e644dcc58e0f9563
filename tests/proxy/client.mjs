// HTTP clients that send exactly the given headers to the lab's first host, and report the response as it arrived.
import { once } from "node:events";
import http2 from "node:http2";
import net from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import tls from "node:tls";
import { promisify } from "node:util";

/**
 * @typedef {[name: string, value: string]} Header
 * @typedef {{port: number, secure?: boolean, from?: string, version: string, method: string, host: string, path: string,
 *   headers: Header[], body?: Buffer, chunked?: boolean, awaitsContinue?: boolean}} Request
 * @typedef {{version: string, status: number, headers: Header[], body: string}} Response
 */

export const ADDRESS = "10.99.0.1";
export const SEED = Number(process.env.PROXY_SEED ?? 1);
const TIMEOUT_MS = 40_000;

let state = SEED;
/**
 * @template T
 * @param {T[]} choices
 * @returns {T} a choice that depends only on the seed and on the earlier calls
 */
export function pick(choices) {
  state = (Math.imul(state, 1664525) + 1013904223) >>> 0;
  return choices[Math.floor((state / 2 ** 32) * choices.length)];
}

/**
 * @param {Header[]} headers
 * @param {string} name in lower case
 * @returns {string | undefined} the header's values, one per line
 */
export function valueOf(headers, name) {
  const values = headers.filter(([other]) => other.toLowerCase() === name).map(([, value]) => value);
  return values.length ? values.join("\n") : undefined;
}

/** @param {Request} request */
export function connect({ port, secure, from, version }) {
  const options = { host: ADDRESS, port, localAddress: from };
  const ALPNProtocols = [version === "2" ? "h2" : "http/1.1"];
  const socket = secure ? tls.connect({ ...options, ALPNProtocols, rejectUnauthorized: false }) : net.connect(options);
  // Errors are reported by the read or write that they interrupt.
  return socket.setNoDelay().on("error", () => {});
}

/**
 * Sends a request on a new connection, unless one for HTTP/1 is given.
 * @param {Request} request
 * @param {net.Socket} [kept]
 * @returns {Promise<Response>}
 */
export async function send(request, kept) {
  const socket = kept ?? connect(request);
  const timer = setTimeout(() => socket.destroy(new Error("timed out")), TIMEOUT_MS);
  try {
    return await (request.version === "2" ? sendHttp2 : sendHttp1)(request, socket);
  } finally {
    clearTimeout(timer);
    if (!kept) socket.destroy();
  }
}

/**
 * @param {number} port
 * @param {string} host
 * @param {string} path
 */
export const get = (port, host, path) => send({ port, host, path, version: "1.1", method: "GET", headers: [] });

/**
 * Waits until a proxy serves a host.
 * @param {number} port
 * @param {string} host
 */
export async function waitForRoute(port, host) {
  for (let attempt = 0; attempt < 600; attempt++) {
    const response = await get(port, host, "/").catch(() => undefined);
    if (response && response.status !== 404 && response.status < 500) return;
    await sleep(200);
  }
  throw new Error(`port ${port} does not serve ${host}`);
}

/**
 * Like Python's http.client, reads only after it has sent the whole body, and fails if it cannot send it.
 * @param {Request} request
 * @param {net.Socket} socket
 */
async function sendHttp1({ method, path, version, host, headers, body, chunked, awaitsContinue }, socket) {
  const write = (parts) => promisify(socket.write).call(socket, Buffer.concat(parts.map((part) => Buffer.from(part))));
  const framing = body ? [chunked ? ["Transfer-Encoding", "chunked"] : ["Content-Length", body.length]] : [];
  const lines = [["Host", host], ...headers, ...framing].map(([name, value]) => `${name}: ${value}\r\n`);
  const head = `${method} ${path} HTTP/${version}\r\n${lines.join("")}\r\n`;
  const content = body && chunked ? [`${body.length.toString(16)}\r\n`, body, "\r\n0\r\n\r\n"] : [body ?? ""];
  await write(awaitsContinue ? [head] : [head, ...content]);
  const reader = new ResponseReader(socket);
  try {
    let response = awaitsContinue ? await reader.next(method) : undefined;
    if (response?.status === 100) await write(content);
    while (!response || response.status === 100) response = await reader.next(method);
    return response;
  } finally {
    await reader.chunks.return();
  }
}

class ResponseReader {
  buffer = "";

  /** @param {net.Socket} socket */
  constructor(socket) {
    this.chunks = socket.iterator({ destroyOnReturn: false });
  }

  /** @returns {Promise<boolean>} false at the end of the stream */
  async fill() {
    const { done, value } = await this.chunks.next();
    if (!done) this.buffer += value.toString("latin1");
    return !done;
  }

  /** @param {number} length */
  async take(length) {
    while (this.buffer.length < length) if (!(await this.fill())) throw new Error("the response is incomplete");
    const taken = this.buffer.slice(0, length);
    this.buffer = this.buffer.slice(length);
    return taken;
  }

  async line() {
    while (!this.buffer.includes("\r\n")) if (!(await this.fill())) throw new Error("the response is incomplete");
    return (await this.take(this.buffer.indexOf("\r\n") + 2)).slice(0, -2);
  }

  /**
   * @param {string} method
   * @returns {Promise<Response>}
   */
  async next(method) {
    const [, version, status] = (await this.line()).match(/^HTTP\/(\S+) (\d+)/);
    const response = { version, status: Number(status), headers: [], body: "" };
    for (let line; (line = await this.line()); ) response.headers.push(line.match(/^(.*?): ?(.*)$/).slice(1));
    if (method === "HEAD" || /^(1..|204|304)$/.test(status)) return response;
    const length = valueOf(response.headers, "content-length");
    if (length) {
      response.body = await this.take(Number(length));
    } else if (valueOf(response.headers, "transfer-encoding")) {
      for (let size; (size = parseInt(await this.line(), 16)); await this.line()) response.body += await this.take(size);
      await this.line();
    } else {
      while (await this.fill());
      response.body = this.buffer;
    }
    return response;
  }
}

/**
 * Fails if the stream is reset with an error.
 * @param {Request} request
 * @param {net.Socket} socket
 */
async function sendHttp2({ method, path, host, secure, headers, body, chunked }, socket) {
  await once(socket, secure ? "secureConnect" : "connect");
  const session = http2.connect(`${secure ? "https" : "http"}://${ADDRESS}`, { createConnection: () => socket, maxSessionMemory: 100 });
  session.on("error", () => {});
  const fields = { ":method": method, ":path": path, ":authority": host };
  for (const [name, value] of headers) (fields[name.toLowerCase()] ??= []).push(value);
  if (body && !chunked) fields["content-length"] = body.length;
  const stream = session.request(fields, { endStream: !body });
  if (body) stream.end(body);
  const response = { version: "2", status: 0, headers: [], body: "" };
  stream.on("response", (head, _flags, raw) => {
    response.status = head[":status"];
    response.headers = raw.flatMap((name, at) => (at % 2 || name === ":status" ? [] : [[name, raw[at + 1]]]));
  });
  stream.on("data", (chunk) => (response.body += chunk.toString("latin1")));
  await once(stream, "close").finally(() => session.destroy());
  return response;
}
