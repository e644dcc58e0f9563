// Data that a component reads from the API and keeps current by polling.

import { ApiError, get, messageOf, withQuery } from "./api.js";
import { useEffect, useState } from "./html.js";
import { Store } from "./store.js";

/** @import { Query } from "../types.js" */

/**
 * @template Data
 * @typedef {object} Resource
 * @property {Data | undefined} data The last response. It is kept while the manager is unavailable.
 * @property {ApiError | undefined} error Why the last request has failed.
 */

const DEFAULT_INTERVAL_MS = 5000;
const refreshRequests = new Store(0);

/** Reads all resources of the page again, such as after a change. */
export const refreshResources = () => refreshRequests.set(refreshRequests.value + 1);

document.addEventListener("visibilitychange", () => { if (!document.hidden) refreshResources(); });

/**
 * Reads a route, and again at an interval while the tab is visible.
 * @param {string | null} path `null` reads nothing.
 * @param {Query} [query]
 * @param {{ intervalMs?: number, refreshOn?: unknown }} [options] An interval of 0 turns polling off. The route is also read when
 *   `refreshOn` changes, such as a row of the live cluster state.
 * @returns {Resource<any>}
 */
export function useResource(path, query = {}, { intervalMs = DEFAULT_INTERVAL_MS, refreshOn } = {}) {
  const address = path === null ? null : withQuery(path, query);
  const [result, setResult] = useState(/** @type {Resource<any> & { address?: string | null }} */ ({ data: undefined, error: undefined }));
  const [poller] = useState({ refresh: () => {} });

  useEffect(() => {
    if (path === null) return undefined;
    let isActive = true, isReading = false, isOutdated = false, timer = 0;
    const read = async () => {
      clearTimeout(timer);
      isOutdated = isReading;
      if (isReading || !isActive) return;
      isReading = true;
      try {
        const data = await get(path, query);
        if (isActive) setResult({ address, data, error: undefined });
      } catch (failure) {
        const error = failure instanceof ApiError ? failure : new ApiError(messageOf(failure), 0);
        const isGone = [401, 403, 404].includes(error.status);
        if (isActive) setResult((last) => ({ address, error, data: last.address === address && !isGone ? last.data : undefined }));
      }
      isReading = false;
      if (isOutdated) read();
      else if (intervalMs > 0) timer = setTimeout(() => { if (!document.hidden) read(); }, intervalMs);
    };
    poller.refresh = read;
    read();
    const unsubscribe = refreshRequests.subscribe(read);
    return () => { isActive = false; clearTimeout(timer); unsubscribe(); };
  }, [address, intervalMs]);

  const hasResult = result.address === address;
  useEffect(() => { if (hasResult) poller.refresh(); }, [refreshOn]);
  return hasResult ? result : { data: undefined, error: undefined };
}

/**
 * Whether the first request has neither been answered nor failed.
 * @param {Resource<unknown>} resource
 */
export const isPending = ({ data, error }) => data === undefined && !error;
