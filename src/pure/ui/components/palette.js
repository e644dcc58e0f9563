// The command palette, which finds any page or object by its name. It is a combobox in a modal dialog.

import { isTroubled } from "../lib/health.js";
import { html, useEffect, useId, useLayoutEffect, useMemo, useRef, useState } from "../lib/html.js";
import { navigate } from "../lib/router.js";
import { search, wordsOf } from "../lib/search.js";
import { valueOf } from "./form.js";
import { Icon } from "./icon.js";
import { usePaletteEntries } from "./palette-entries.js";
import { StatusDot } from "./status.js";

/** @import { PaletteEntry } from "./palette-entries.js" */

/** The number of results of one kind that are shown, so that a service's many tasks do not hide everything else. */
const MAX_RESULTS_PER_KIND = 8;
const SHORTCUT_LABEL = /Mac|iPad|iPhone/.test(navigator.userAgent) ? "⌘ K" : "Ctrl K";

/**
 * Returns the entries for a query. Without one, these are the services and nodes in trouble, and then the pages.
 * @param {PaletteEntry[]} entries
 * @param {string} query
 */
function findResults(entries, query) {
  const matches = query.trim() ? search(entries, query)
    : entries.filter(({ kind, tone }) => (kind === "service" || kind === "node") && tone && isTroubled(tone));
  /** @type {Record<string, number>} */
  const counts = {};
  const shown = matches.filter(({ kind }) => (counts[kind] = (counts[kind] ?? 0) + 1) <= MAX_RESULTS_PER_KIND);
  const pages = query.trim() ? [] : entries.filter(({ kind }) => kind === "page");
  return { results: [...shown, ...pages], omitted: matches.length - shown.length };
}

/** @param {{ name: string, query: string }} props */
function HighlightedName({ name, query }) {
  const word = wordsOf(query).find((candidate) => name.toLowerCase().includes(candidate));
  if (!word) return html`<bdi>${name}</bdi>`;
  const start = name.toLowerCase().indexOf(word), end = start + word.length;
  return html`<bdi>${name.slice(0, start)}<mark>${name.slice(start, end)}</mark>${name.slice(end)}</bdi>`;
}

/** @param {{ onClose: () => void }} props */
function PaletteDialog({ onClose }) {
  const dialog = useRef(/** @type {HTMLDialogElement | null} */ (null));
  const listId = useId();
  const { entries, isLoading, isIncomplete } = usePaletteEntries();
  // The selection is an address, so that it stays on its entry when live updates reorder the results.
  const [{ query, selected }, setInput] = useState({ query: "", selected: "" });
  const { results, omitted } = useMemo(() => findResults(entries, query), [entries, query]);
  const index = Math.max(0, results.findIndex(({ target }) => target === selected));
  useLayoutEffect(() => dialog.current?.showModal(), []);
  useLayoutEffect(() => { document.getElementById(`${listId}-${index}`)?.scrollIntoView({ block: "nearest" }); }, [index, query]);

  /** @param {PaletteEntry | undefined} entry */
  const open = (entry) => {
    if (!entry) return;
    dialog.current?.close();
    navigate(entry.target);
  };
  /** @param {PaletteEntry | undefined} entry */
  const select = (entry) => setInput({ query, selected: entry?.target ?? "" });
  /** @param {KeyboardEvent} event */
  const onKeyDown = (event) => {
    if (event.isComposing) return;
    if (event.key === "ArrowDown") select(results[(index + 1) % results.length]);
    else if (event.key === "ArrowUp") select(results.at(index - 1));
    else if (event.key === "Enter") open(results[index]);
    else return;
    event.preventDefault();
  };
  const summary = [
    results.length === 0 && !isLoading && "Nothing that you may see matches this search.",
    omitted > 0 && `${omitted} more. Type more to narrow the search.`,
    isLoading && "Loading…",
    isIncomplete && "Some lists cannot be read from the manager.",
  ].filter(Boolean).join(" ");
  return html`
    <dialog ref=${dialog} class="palette" aria-label="Search" onClose=${onClose}
      onClick=${(/** @type {Event} */ event) => { if (event.target === dialog.current) dialog.current?.close(); }}>
      <div class="palette-input">
        <${Icon} name="search" />
        <input role="combobox" aria-label="Search" placeholder="Find a service, task, node, route…" autocomplete="off" autocapitalize="off"
          spellcheck=${false} aria-autocomplete="list" aria-controls=${listId} aria-expanded=${results.length > 0}
          aria-activedescendant=${results.length > 0 ? `${listId}-${index}` : undefined} value=${query} onKeyDown=${onKeyDown}
          onInput=${(/** @type {Event} */ event) => setInput({ query: valueOf(event), selected: "" })} />
        <button type="button" class="quiet" onClick=${() => dialog.current?.close()}>Close</button>
      </div>
      <ul id=${listId} role="listbox" aria-label="Results" aria-busy=${isLoading} hidden=${results.length === 0}>
        ${results.map((entry, position) => html`
          <li id="${listId}-${position}" role="option" aria-selected=${position === index} onClick=${() => open(entry)}
            onPointerMove=${() => { if (position !== index) select(entry); }}>
            <${Icon} name=${entry.icon} />
            <span class="palette-name"><${HighlightedName} name=${entry.name} query=${query} /></span>
            ${entry.tone && html`<${StatusDot} tone=${entry.tone} />`}
            <span class="palette-detail muted">${entry.detail}</span>
            <span class="palette-kind muted">${entry.kind}</span>
          </li>`)}
      </ul>
      <div class="palette-footer muted">
        <span role="status">${summary}</span>
        <span class="palette-keys" aria-hidden="true"><kbd>↑</kbd> <kbd>↓</kbd> select <kbd>Enter</kbd> open</span>
      </div>
    </dialog>`;
}

/** @param {KeyboardEvent} event */
function isShortcut(event) {
  if (event.ctrlKey || event.metaKey) return event.key === "k" && !event.altKey && !event.shiftKey;
  const [target] = event.composedPath();
  return event.key === "/" && !(target instanceof Element && target.closest("input, textarea, select, [contenteditable]"));
}

/** The search button of the top bar, with the dialog that it, Ctrl-K, Cmd-K and "/" open. */
export function CommandPalette() {
  const [isOpen, setOpen] = useState(false);
  useEffect(() => {
    /** @param {KeyboardEvent} event */
    const onKeyDown = (event) => {
      if (event.defaultPrevented || !isShortcut(event)) return;
      event.preventDefault();
      // Leaving the page beneath an action's dialog would be confusing.
      if (!document.querySelector("dialog[open]")) setOpen(true);
    };
    addEventListener("keydown", onKeyDown);
    return () => removeEventListener("keydown", onKeyDown);
  }, []);
  return html`
    <button type="button" class="search-button" aria-haspopup="dialog" aria-keyshortcuts="Control+K Meta+K /" onClick=${() => setOpen(true)}>
      <${Icon} name="search" /><span>Search</span><kbd aria-hidden="true">${SHORTCUT_LABEL}</kbd>
    </button>
    ${isOpen && html`<${PaletteDialog} onClose=${() => setOpen(false)} />`}`;
}
