// Addresses of views, in the fragment: `#/services/shop_web/logs?search=error`.

import { withQuery } from "./api.js";
import { Store, useStore } from "./store.js";

/** @import { Query } from "../types.js" */

/** @param {string} segment */
function decodeSegment(segment) {
  try { return decodeURIComponent(segment); } catch { return segment; }
}

function parseAddress() {
  const [, path = "", query = ""] = /^#\/([^?]*)\??(.*)$/.exec(location.hash) ?? [];
  return { path: path.split("/").filter(Boolean).map(decodeSegment), query: new URLSearchParams(query) };
}

/** The current address. */
export const address = new Store(parseAddress());
addEventListener("hashchange", () => address.set(parseAddress()));

/**
 * Returns the address of a view: `href(["services", name, "logs"], { search: "error" })`.
 * @param {(string | number | null | undefined)[]} path Empty segments are left out.
 * @param {Query} [query]
 */
export const href = (path, query = {}) =>
  withQuery(`#/${path.filter((segment) => segment != null && segment !== "").map((segment) => encodeURIComponent(String(segment))).join("/")}`, query);

/** @param {string} target An address from `href`. */
export const navigate = (target) => { location.hash = target; };

/**
 * Changes parameters of the current address without adding an entry to the browser's history.
 * @param {Query} changes An empty value removes its parameter.
 */
export function setQuery(changes) {
  const { path, query } = address.value;
  history.replaceState(null, "", href(path, { ...Object.fromEntries(query), ...changes }));
  address.set(parseAddress());
}

/**
 * Returns a parameter of the address, and a function that changes it.
 * @param {string} name
 * @param {string} [fallback] The value that is left out of the address.
 * @returns {[string, (value: string) => void]}
 */
export function useQueryParameter(name, fallback = "") {
  const { query } = useStore(address);
  return [query.get(name) ?? fallback, (value) => setQuery({ [name]: value === fallback ? "" : value })];
}
