// Loads and renders the page of the current address.

import { messageOf } from "../lib/api.js";
import { useCluster } from "../lib/cluster.js";
import { html, useEffect, useRef, useState } from "../lib/html.js";
import { address } from "../lib/router.js";
import { account } from "../lib/session.js";
import { useStore } from "../lib/store.js";
import { SECTIONS } from "../pages/sections.js";
import { useErrorBoundary } from "../vendor/preact-hooks.js";
import { EmptyState, Loading, Notice, Page } from "./layout.js";

/** @import { PageLoader } from "../pages/sections.js" */
/** @import { Children, PageProps } from "../types.js" */

/** @type {Map<PageLoader, (props: PageProps) => Children>} */
const loadedPages = new Map();

/** @param {{ load: PageLoader, path: string[] }} props */
function LazyPage({ load, path }) {
  const [loading, setLoading] = useState({ error: /** @type {unknown} */ (null) });
  const [renderError] = useErrorBoundary((error) => console.error(error));
  const { isLoaded } = useCluster();
  useStore(account);
  useEffect(() => {
    load().then((module) => { loadedPages.set(load, module.default); setLoading({ error: null }); }, (error) => setLoading({ error }));
  }, []);
  const error = loading.error ?? renderError, component = loadedPages.get(load);
  if (error) {
    const reload = html`<button type="button" onClick=${() => location.reload()}>Reload</button>`;
    return html`<${Page} title="This page cannot be shown"><${Notice} tone="bad" title=${messageOf(error)} actions=${reload} /><//>`;
  }
  return component && isLoaded ? html`<${component} path=${path} />` : html`<${Loading} />`;
}

export function CurrentPage() {
  const [segment = "", ...path] = useStore(address).path;
  const section = SECTIONS.find((candidate) => candidate.segment === segment);
  const load = path.length > 0 ? section?.item ?? section?.list : section?.list;
  const key = `${segment}/${path[0] ?? ""}`, firstKey = useRef(/** @type {string | null} */ (key));
  // As after a page load, the reader continues at the top of the new page.
  useEffect(() => {
    if (firstKey.current === key) return;
    firstKey.current = null;
    scrollTo(0, 0);
    document.getElementById("content")?.focus({ preventScroll: true });
  }, [key]);
  if (load) return html`<${LazyPage} key=${key} load=${load} path=${path} />`;
  return html`<${Page} title="Page not found"><${EmptyState} title="There is no page at this address"><a href="#/">Go to the overview</a><//><//>`;
}
