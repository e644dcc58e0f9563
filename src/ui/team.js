// The data source for the dashboard that managers serve. It calls the manager's API with the permissions of the logged-in account.
//
// A session needs both a cookie and a page token from local storage. Browsers send the cookie to every port of the host, but only
// this origin can read the page token.

/** @import * as Source from "./source.js" */
/** @import { Account, ActionRequest, Listener, Service } from "./types.js" */

const PAGE_TOKEN_KEY = "swarm-page";
const POLL_INTERVALS_MS = { status: 3000, usage: 10000, links: 10000, routes: 10000 };
/** @type {Account | null} */
let account = null;
let hasSessionEnded = false;

/** @param {number} milliseconds */
const sleep = (milliseconds) => new Promise((resolve) => { setTimeout(resolve, milliseconds); });

/** @param {string} id The ID of an element in index.html. */
const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/**
 * Sends a request with the page token.
 * @param {string} path
 * @param {{ method?: string, headers?: Record<string, string>, body?: string }} options
 */
async function apiFetch(path, options = {}) {
  const headers = { ...options.headers, "X-Swarm-Page": localStorage.getItem(PAGE_TOKEN_KEY) ?? "" };
  return fetch(path, { ...options, headers });
}

/**
 * @param {string} path
 * @param {object} [body]
 */
const post = (path, body) => apiFetch(path, {
  method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(body ?? {}),
});

/**
 * Returns the message of an error response.
 * @param {Response} response
 * @returns {Promise<string>}
 */
async function errorMessage(response) {
  const text = await response.text();
  try { return JSON.parse(text).message ?? text; } catch { return text; }
}

/**
 * Shows a login link for each OIDC identity provider.
 * @param {HTMLElement} container
 */
async function showProviders(container) {
  const response = await fetch("/x/v1/login").catch(() => null);
  /** @type {{ Name: string }[]} */
  const providers = response?.ok ? await response.json() : [];
  const links = providers.map(({ Name: name }) => {
    const link = document.createElement("a");
    link.href = `/x/v1/login/${encodeURIComponent(name)}`;
    link.textContent = `Log in with ${name}`;
    return link;
  });
  container.replaceChildren(...links.flatMap((link) => [link, " "]));
}

/** Stores the page token that the URL fragment contains after an OIDC login. */
function storePageTokenFromUrl() {
  const token = /^#login=([\w-]+)$/.exec(location.hash)?.[1];
  if (!token) return;
  localStorage.setItem(PAGE_TOKEN_KEY, token);
  history.replaceState(null, "", location.pathname);
}

/**
 * Shows the login form until a login succeeds.
 * @param {string} initialError
 */
async function login(initialError) {
  const dialog = /** @type {HTMLDialogElement} */ (byId("login"));
  const form = /** @type {HTMLFormElement} */ (dialog.querySelector("form"));
  const tokenInput = /** @type {HTMLInputElement} */ (form.elements.namedItem("token"));
  const error = /** @type {HTMLElement} */ (dialog.querySelector(".error"));
  error.textContent = initialError;
  showProviders(byId("providers"));
  if (!dialog.open) dialog.showModal();
  dialog.oncancel = (event) => event.preventDefault();
  await new Promise((resolve) => {
    form.onsubmit = async (event) => {
      event.preventDefault();
      const response = await post("/x/v1/login", { Token: tokenInput.value.trim() })
        .catch((failure) => new Response(String(failure), { status: 503 }));
      if (!response.ok) { error.textContent = await errorMessage(response); return; }
      localStorage.setItem(PAGE_TOKEN_KEY, (await response.json()).Page);
      form.reset();
      resolve(undefined);
    };
  });
  dialog.close();
}

/**
 * Returns why a session's credential was refused, or "" if the request had no session.
 * @param {Response} response A response with status 401.
 */
const refusalReason = async (response) => response.headers.get("WWW-Authenticate")?.includes("invalid_token") ? errorMessage(response) : "";

/**
 * Shows that the session has ended and why, and reloads the page after the next login.
 * @param {Response} response A response with status 401.
 * @param {Listener} listener
 */
async function endSession(response, listener) {
  if (hasSessionEnded) return;
  listener("signedOut", null);
  hasSessionEnded = true;
  byId("logout").hidden = true;
  await login(await refusalReason(response) || "the session has ended: log in again");
  location.reload();
}

/**
 * Returns the logged-in account, after showing the login form if there is no session.
 * @param {Listener} listener
 * @returns {Promise<Account>}
 */
async function authenticate(listener) {
  storePageTokenFromUrl();
  let loginError = "";
  for (;;) {
    const response = await apiFetch("/x/v1/me");
    if (response.ok) return response.json();
    if (response.status !== 401) throw new Error(await errorMessage(response));
    listener("signedOut", null);
    await login(await refusalReason(response) || loginError);
    loginError = "the session was not saved: allow cookies for this site and log in again";
  }
}

/** @param {string} accountName */
function showLogoutButton(accountName) {
  const button = byId("logout");
  button.hidden = false;
  button.textContent = `Log out ${accountName}`;
  button.onclick = async () => { await post("/x/v1/logout"); localStorage.removeItem(PAGE_TOKEN_KEY); location.reload(); };
}

/**
 * Polls an API route, and reports each response as an event.
 * @param {keyof typeof POLL_INTERVALS_MS} kind
 * @param {string} path
 * @param {Listener} listener
 */
async function poll(kind, path, listener) {
  while (!hasSessionEnded) {
    const response = await apiFetch(path).catch(() => null);
    if (response?.ok) listener(kind, await response.json());
    else if (response?.status === 401) return endSession(response, listener);
    else if (kind === "status") listener("lost", { Error: response ? await errorMessage(response) : "the manager is not responding: reconnecting…" });
    await sleep(POLL_INTERVALS_MS[kind]);
  }
}

/**
 * Streams the changes to nodes, services and tasks, one line of JSON each, and reconnects when the stream ends.
 * @param {Listener} listener
 */
async function streamMap(listener) {
  let revision = "";
  while (!hasSessionEnded) {
    try {
      const response = await apiFetch(`/x/v1/map?stale=true&since=${revision}`);
      if (response.status === 401) return await endSession(response, listener);
      const reader = response.ok && response.body?.pipeThrough(new TextDecoderStream()).getReader();
      for (let partialLine = ""; reader;) {
        const { value, done } = await reader.read();
        if (done) break;
        const lines = (partialLine + value).split("\n");
        partialLine = lines.pop() ?? "";
        for (const update of lines.filter(Boolean).map((line) => JSON.parse(line))) {
          revision = update.Revision ?? revision;
          listener("map", update);
        }
      }
    } catch { /* The status poll reports the error. */ }
    await sleep(1000);
  }
}

/** @type {typeof Source.subscribe} */
export const subscribe = async (subscriber) => {
  /** @type {Listener} Drops the responses that arrive after the session has ended. */
  const listener = (kind, payload) => { if (!hasSessionEnded) subscriber(kind, payload); };
  try {
    account = await authenticate(listener);
    showLogoutButton(account.Name);
  } catch (failure) {
    listener("lost", { Error: /** @type {Error} */ (failure).message });
    await sleep(3000);
    return subscribe(subscriber);
  }
  streamMap(listener);
  poll("status", "/x/v1/status", listener);
  poll("usage", "/x/v1/usage", listener);
  poll("links", "/x/v1/usage/links", listener);
  poll("routes", "/x/v1/routes", listener);
};

/**
 * Returns the prompt that the user must confirm before a disruptive action, or "" if the action needs no confirmation.
 * @param {ActionRequest} request
 * @param {Service} service
 */
function confirmationPrompt(request, service) {
  if (request.action === "rollback") return `Roll back ${service.Name} to its previous version?`;
  if (request.action !== "scale") return "";
  const { replicas } = request, current = service.Replicas ?? 0, stopped = current - replicas;
  if (stopped > 0 && (replicas === 0 || stopped > current / 2)) return `Stop ${stopped} of the ${current} tasks of ${service.Name}?`;
  if (replicas > 20 && replicas >= 10 * Math.max(current, 1)) return `Scale ${service.Name} from ${current} to ${replicas} tasks?`;
  return "";
}

/** @type {typeof Source.sendAction} */
export const sendAction = async (request, service) => {
  const prompt = request.sure ? "" : confirmationPrompt(request, service);
  if (prompt) return new Response(prompt, { status: 428 });
  const body = request.action === "scale" ? { Replicas: request.replicas } : {};
  const path = request.action === "rollback"
    ? `/x/v1/services/${request.service}/rollback` : `/api/containers/${request.service}/${request.action}`;
  const response = await post(path, body);
  return response.ok ? response : new Response(await errorMessage(response), { status: response.status });
};

/** @type {typeof Source.canModify} */
export const canModify = (service) => (account?.Grants ?? []).some((it) => it.Role !== "viewer" && (!it.Stack || it.Stack === service.Stack));
