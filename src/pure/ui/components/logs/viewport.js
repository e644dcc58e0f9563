// Renders a range of a session's lines in a scrolling element, and moves that range as the reader scrolls.
//
// While the reader follows, the range is the newest lines. Otherwise, new lines change nothing in the element, so that the reader's
// place and selection stay. The rows are not drawn by Preact, because a thousand of them may change each second.

import { Store } from "../../lib/store.js";
import { rowFactory } from "./row.js";

/** @import { LogSession } from "./session.js" */

/** The number of rows that are rendered while following, and that are added when the reader nears an end of the range. */
const PAGE_ROWS = 150;
/** Beyond this number, the rows at the far end are removed, unless text is selected. */
const MAX_ROWS = 4 * PAGE_ROWS;
/** The distance from an end of the range at which more rows are rendered. */
const PRELOAD_PX = 400;
/** The distance from the bottom that still counts as being there; positions may be fractional. */
const BOTTOM_TOLERANCE_PX = 4;
const UPWARD_KEYS = ["ArrowUp", "PageUp", "Home"];

export class LogViewport {
  /** Whether the reader follows, the number of lines that have arrived since the reader stopped, and the number in the buffer. */
  position = new Store({ isFollowing: true, newLines: 0, lines: 0 });
  /** The buffer's indexes of the first rendered line and after the last one. */
  #start = 0;
  #end = 0;
  /** @type {number | null} The buffer's index after the last line that the reader has reached; `null` while following. */
  #seenEnd = null;
  #lastScrollTop = 0;
  /** Whether the reader was following when the pointer was pressed, which may begin a selection. */
  #resumesAfterClick = false;
  #listeners = new AbortController();
  #session;
  #scroller;
  #rows;
  #createRow;
  #resizes = new ResizeObserver(() => { if (this.#seenEnd === null) this.#scrollTo(this.#scroller.scrollHeight); });

  /**
   * @param {LogSession} session
   * @param {HTMLElement} scroller
   * @param {HTMLElement} rows The element inside the scroller that gets the rows.
   */
  constructor(session, scroller, rows) {
    this.#session = session;
    this.#scroller = scroller;
    this.#rows = rows;
    this.#createRow = rowFactory(session.query, rows);
    session.view = { isFollowing: () => this.#checkFollowing(), renderedEnd: () => this.#end, linesChanged: () => this.#linesChanged() };
    const options = { signal: this.#listeners.signal, passive: true };
    scroller.addEventListener("scroll", () => this.#scrolled(), options);
    // Smooth scrolling moves only a little at first, so the intention to scroll up stops following at once.
    scroller.addEventListener("wheel", (event) => { if (event.deltaY < 0 && scroller.scrollTop > 0) this.pause(); }, options);
    scroller.addEventListener("keydown", (event) => this.#keyPressed(event), { signal: options.signal });
    scroller.addEventListener("pointerdown", (event) => {
      if (event.button === 0) this.#resumesAfterClick = this.#seenEnd === null;
      this.pause();
    }, options);
    addEventListener("pointerup", () => {
      // The click that follows needs its row to be still there.
      if (this.#resumesAfterClick) setTimeout(() => { if (this.#isAtBottom() && !this.#hasSelection()) this.follow(); });
      this.#resumesAfterClick = false;
    }, options);
    this.#resizes.observe(scroller);
    this.#resizes.observe(rows);
  }

  close() {
    this.#listeners.abort();
    this.#resizes.disconnect();
    this.#rows.replaceChildren();
  }

  pause() {
    this.#seenEnd ??= this.#end;
    this.#publish();
  }

  /** Goes to the newest line, and follows from there. */
  follow() {
    if (this.#listeners.signal.aborted) return;
    if (this.#hasSelection()) getSelection()?.removeAllRanges();
    this.#seenEnd = null;
    if (this.#session.status.value.phase === "suspended") this.#session.start();
    this.#linesChanged();
  }

  loadOlder() {
    this.pause();
    this.#session.loadOlder();
  }

  /**
   * Makes a change that alters the height of rows or adds some above, and keeps the first visible row in its place.
   * @param {() => void} change
   */
  keepPlace(change) {
    const top = this.#scroller.getBoundingClientRect().top;
    const anchor = [...this.#rows.children].find((row) => row.getBoundingClientRect().bottom > top);
    const before = anchor?.getBoundingClientRect().top ?? 0;
    change();
    const shift = anchor?.isConnected ? anchor.getBoundingClientRect().top - before : 0;
    if (this.#seenEnd === null) this.#scrollTo(this.#scroller.scrollHeight);
    else if (shift !== 0) this.#scrollTo(this.#scroller.scrollTop + shift);
  }

  /** Stops following if the reader has scrolled up or selected text, which may not have caused an event yet. */
  #checkFollowing() {
    const hasScrolledUp = () => this.#scroller.scrollTop < this.#lastScrollTop && !this.#isAtBottom();
    if (this.#seenEnd === null && (hasScrolledUp() || this.#hasSelection())) this.pause();
    return this.#seenEnd === null;
  }

  #linesChanged() {
    const { buffer } = this.#session;
    if (this.#seenEnd === null) {
      this.#render(Math.max(buffer.start, buffer.end - PAGE_ROWS), buffer.end);
      this.#scrollTo(this.#scroller.scrollHeight);
    } else if (this.#start === this.#end) this.#extendDownwards();
    else this.#extendUpwards();
    this.#publish();
  }

  #scrolled() {
    const movement = this.#scroller.scrollTop - this.#lastScrollTop;
    const isFollowing = this.#checkFollowing();
    this.#lastScrollTop = this.#scroller.scrollTop;
    if (isFollowing || movement === 0) return;
    const { buffer, status } = this.#session;
    if (movement < 0) {
      this.#extendUpwards();
      if (this.#start === buffer.start && this.#scroller.scrollTop < PRELOAD_PX && !status.value.olderError) this.#session.loadOlder();
    } else if (this.#end < buffer.end) this.#extendDownwards();
    else if (this.#isAtBottom() && !this.#hasSelection() && status.value.phase !== "suspended") this.follow();
    this.#publish();
  }

  #extendUpwards() {
    const start = Math.max(this.#session.buffer.start, this.#start - PAGE_ROWS);
    if (start >= this.#start || this.#scroller.scrollTop > PRELOAD_PX) return;
    this.keepPlace(() => this.#render(start, this.#hasSelection() ? this.#end : Math.min(this.#end, start + MAX_ROWS)));
  }

  #extendDownwards() {
    if (this.#distanceFromBottom() > PRELOAD_PX) return;
    const { buffer } = this.#session, end = Math.min(buffer.end, Math.max(buffer.start, this.#end) + PAGE_ROWS);
    this.keepPlace(() => this.#render(Math.max(buffer.start, this.#start, this.#hasSelection() ? -Infinity : end - MAX_ROWS), end));
    this.#seenEnd = Math.max(this.#seenEnd ?? end, end);
  }

  /**
   * Renders the lines from `start` to `end`, and keeps the rows that are already there.
   * @param {number} start
   * @param {number} end
   */
  #render(start, end) {
    if (start >= this.#end || end <= this.#start) {
      this.#rows.replaceChildren();
      [this.#start, this.#end] = [start, start];
    }
    for (; this.#start < start; this.#start += 1) this.#rows.firstChild?.remove();
    for (; this.#end > end; this.#end -= 1) this.#rows.lastChild?.remove();
    const { buffer } = this.#session;
    this.#rows.prepend(...buffer.slice(start, this.#start).map(this.#createRow));
    this.#rows.append(...buffer.slice(this.#end, end).map(this.#createRow));
    [this.#start, this.#end] = [start, end];
  }

  /** @param {KeyboardEvent} event */
  #keyPressed(event) {
    if (UPWARD_KEYS.includes(event.key) && this.#scroller.scrollTop > 0) this.pause();
    if (event.key !== "End" && event.key !== "Home") return;
    event.preventDefault();
    const { buffer } = this.#session;
    if (event.key === "End") this.follow();
    else {
      this.#render(buffer.start, Math.min(buffer.end, buffer.start + PAGE_ROWS));
      this.#scrollTo(0);
    }
  }

  /** @param {number} top */
  #scrollTo(top) {
    this.#scroller.scrollTop = top;
    this.#lastScrollTop = this.#scroller.scrollTop;
  }

  #distanceFromBottom() {
    return this.#scroller.scrollHeight - this.#scroller.scrollTop - this.#scroller.clientHeight;
  }

  #isAtBottom() {
    return this.#distanceFromBottom() <= BOTTOM_TOLERANCE_PX;
  }

  #hasSelection() {
    const selection = getSelection();
    return selection !== null && !selection.isCollapsed && selection.containsNode(this.#rows, true);
  }

  #publish() {
    const { buffer } = this.#session;
    const newLines = Math.max(0, buffer.end - Math.max(buffer.start, this.#seenEnd ?? buffer.end));
    this.position.set({ isFollowing: this.#seenEnd === null, newLines, lines: buffer.lines.length });
  }
}
