// Requests to the manager's API, with the permissions of the logged-in account or of the user who runs `swarm dashboard`.
//
// A session needs both a cookie and the page secret from local storage. Browsers send the cookie to every port of the host, but only
// this origin can read the page secret.

import { Store } from "./store.js";

/** @import { Query } from "../types.js" */

const PAGE_SECRET_KEY = "swarm-page";
/** The time after which a read is given up, so that a manager that hangs does not look healthy. */
const READ_TIMEOUT_MS = 15000;
const NORMAL_CLOSURE = 1000;
/** The beginning that some error messages have for the sake of Docker's clients. */
const DOCKER_ERROR_PREFIX = /^rpc error: code = \w+ desc = /;

/** A request that was refused or has failed. */
export class ApiError extends Error {
  /**
   * @param {string} message
   * @param {number} status The HTTP status, or 0 if there was no response.
   */
  constructor(message, status) {
    super(message);
    this.status = status;
  }
}

/** @type {Store<{ reason: string } | null>} Set when a request has no valid session. The reason is empty if it had none at all. */
export const loginRequired = new Store(/** @type {{ reason: string } | null} */ (null));

/** @param {string | null} secret */
export function setPageSecret(secret) {
  if (secret === null) localStorage.removeItem(PAGE_SECRET_KEY);
  else localStorage.setItem(PAGE_SECRET_KEY, secret);
}

/**
 * Calls the listener whenever another tab logs in or out.
 * @param {() => void} listener
 */
export function onSessionChange(listener) {
  addEventListener("storage", (event) => { if (event.key === PAGE_SECRET_KEY) listener(); });
}

const pageSecret = () => localStorage.getItem(PAGE_SECRET_KEY) ?? "";

/**
 * A template tag that encodes the names in a path: apiPath`/x/v1/stacks/${name}/history`.
 * @param {TemplateStringsArray} strings
 * @param {(string | number)[]} values
 */
export const apiPath = (strings, ...values) => String.raw(strings, ...values.map(encodeURIComponent));

/**
 * Appends a query string to a path.
 * @param {string} path
 * @param {Query} query
 */
export function withQuery(path, query) {
  const pairs = Object.entries(query).filter(([, value]) => value != null && value !== "" && value !== false);
  return pairs.length === 0 ? path : `${path}?${new URLSearchParams(pairs.map(([name, value]) => [name, String(value)]))}`;
}

/** @param {Response} response */
async function errorOf(response) {
  const text = await response.text();
  try {
    return new ApiError(JSON.parse(text).message.replace(DOCKER_ERROR_PREFIX, ""), response.status);
  } catch {
    return new ApiError(text.trim() || response.statusText, response.status);
  }
}

/**
 * Sends a request, and throws an `ApiError` unless it succeeds.
 * @param {string} method
 * @param {string} path
 * @param {unknown} [body] Sent as JSON.
 * @param {AbortSignal} [signal]
 * @param {Record<string, string>} [extraHeaders]
 */
export async function send(method, path, body, signal, extraHeaders) {
  const headers = { ...extraHeaders, "X-Swarm-Page": pageSecret(), ...(body !== undefined && { "Content-Type": "application/json" }) };
  const response = await fetch(path, { method, headers, signal, body: body === undefined ? null : JSON.stringify(body) }).catch(() => {
    throw new ApiError(method === "GET" ? "The manager is not responding." : "The manager did not respond. The change may have been made.", 0);
  });
  if (response.ok) return response;
  const error = await errorOf(response);
  if (response.status === 401 && !loginRequired.value) {
    loginRequired.set({ reason: response.headers.get("WWW-Authenticate")?.includes("invalid_token") ? error.message : "" });
  }
  throw error;
}

/**
 * Reads JSON. A manager without a quorum responds with its last known state.
 * @param {string} path
 * @param {Query} [query]
 * @returns {Promise<any>}
 */
export async function get(path, query = {}) {
  const response = await send("GET", withQuery(path, { ...query, stale: true }), undefined, AbortSignal.timeout(READ_TIMEOUT_MS));
  return response.json();
}

/**
 * Makes a change, and returns the JSON of the response, or `null` if it has none.
 * @param {"POST" | "PUT" | "DELETE"} method
 * @param {string} path
 * @param {unknown} [body]
 * @returns {Promise<any>}
 */
export async function change(method, path, body) {
  const text = await (await send(method, path, body)).text();
  return text === "" ? null : JSON.parse(text);
}

/**
 * @param {string} text
 * @returns {any[]}
 */
const parseLines = (text) => text.split("\n").filter((line) => line.trim() !== "").map((line) => JSON.parse(line));

/**
 * Makes a change whose response is a line of JSON for each step, and resolves at its end.
 * @param {string} path
 * @param {unknown} body
 * @param {(step: any) => void} onStep
 */
export async function postWithProgress(path, body, onStep) {
  const reader = (await send("POST", path, body)).body?.pipeThrough(new TextDecoderStream()).getReader();
  let unread = "";
  for (let chunk = await reader?.read(); chunk && !chunk.done; chunk = await reader?.read()) {
    unread += chunk.value;
    const end = unread.lastIndexOf("\n") + 1;
    parseLines(unread.slice(0, end)).forEach((step) => onStep(step));
    unread = unread.slice(end);
  }
  parseLines(unread).forEach((step) => onStep(step));
}

/**
 * Opens a WebSocket. It cannot have headers of the page's choice, so the page secret is sent as a subprotocol.
 * @param {string} path
 */
export function openWebSocket(path) {
  const url = new URL(path, location.origin);
  url.protocol = url.protocol.replace("http", "ws");
  return new WebSocket(url, ["swarm", ...(pageSecret() ? [`swarm-page.${pageSecret()}`] : [])]);
}

/**
 * Reads a stream of JSON lines over a WebSocket, which does not count towards the browser's six connections to a host. Resolves at
 * the stream's regular end or when it is aborted, and throws an `ApiError` otherwise.
 * @param {string} path
 * @param {Query} query
 * @param {(lines: any[]) => void} onLines
 * @param {AbortSignal} [signal]
 */
export async function readStream(path, query, onLines, signal) {
  if (signal?.aborted) return;
  const address = withQuery(path, { ...query, stale: true });
  const socket = openWebSocket(address);
  const close = () => socket.close();
  let wasOpen = false;
  socket.onopen = () => { wasOpen = true; };
  socket.onmessage = (event) => { if (!signal?.aborted) onLines(parseLines(event.data)); };
  signal?.addEventListener("abort", close);
  /** @type {CloseEvent} */
  const { code, reason } = await new Promise((resolve) => { socket.onclose = resolve; });
  signal?.removeEventListener("abort", close);
  if (signal?.aborted || code === NORMAL_CLOSURE) return;
  if (wasOpen) throw new ApiError(reason || "The connection to the manager was lost.", 0);
  // Browsers hide the response to a failed handshake, so a plain request gets the reason.
  await (await send("GET", address, undefined, AbortSignal.timeout(READ_TIMEOUT_MS))).body?.cancel();
  throw new ApiError("The WebSocket connection failed. A proxy in front of the manager must allow WebSockets.", 0);
}

/**
 * Returns the message of anything that was thrown.
 * @param {unknown} error
 */
export const messageOf = (error) => (error instanceof Error ? error.message : String(error));

/** @param {number} milliseconds */
export const sleep = (milliseconds) => new Promise((resolve) => { setTimeout(resolve, milliseconds); });
