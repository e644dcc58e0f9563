// Reads the lines of one query into a buffer: the backlog, new lines, older lines on request, and the rest after a lost connection.

import { ApiError, messageOf, readStream, sleep } from "../../lib/api.js";
import { Store } from "../../lib/store.js";
import { LogBuffer } from "./buffer.js";

/** @import { LogEvent } from "../../api-types.js" */
/** @import { BacklogEnd, LogLine, LogNotice, LogQuery } from "./types.js" */

/**
 * @typedef {object} LogStatus
 * @property {"loading" | "live" | "reconnecting" | "suspended" | "ended" | "failed"} phase While it is suspended, newer lines exist
 *   that are not read, because they could not be added without dropping lines or leaving a gap.
 * @property {string} reason Why the session is reconnecting, is suspended, has ended or has failed.
 * @property {LogNotice[]} notices Why some lines are missing.
 * @property {"none" | "available" | "loading"} older Whether there are lines before those in the buffer.
 * @property {string} olderError Why older lines could not be loaded.
 * @property {number} scanLimit How many lines of each container the nodes have examined, or 0 if they had no such limit.
 */

export const LOGS_PATH = "/x/v1/logs";
const FIRST_LINES = 500;
const OLDER_LINES = 1000;
/** The most lines that the manager sends as a backlog. */
const CATCH_UP_LINES = 10_000;
/** A new connection repeats this much of the log, because the lines of different nodes arrive slightly out of order. */
const OVERLAP_NS = 5_000_000_000n;
const RECONNECT_DELAY_MS = 1000;
const BUFFER_FULL = "The buffer is full, so newer lines are not loaded.";
const TOO_FAR_BEHIND = "Too many lines were written while the connection was lost, so newer lines are not loaded.";

const nanosecondsOf = (/** @type {LogLine} */ { Time }) => BigInt(Date.parse(`${Time.slice(0, 19)}Z`)) * 1_000_000n + BigInt(Time.slice(20, 29));
const unixTime = (/** @type {bigint} */ time) => `${time / 1_000_000_000n}.${String(time % 1_000_000_000n).padStart(9, "0")}`;
const containerOf = (/** @type {LogLine} */ line) => `${line.Task}/${line.Container}`;

/**
 * Adds a notice, and keeps the 20 newest ones.
 * @param {LogNotice[]} notices
 * @param {LogNotice} notice
 */
const withNotice = (notices, notice) => [...notices.filter((it) => JSON.stringify(it) !== JSON.stringify(notice)), notice].slice(-20);

export class LogSession {
  buffer = new LogBuffer();
  status = new Store(/** @type {LogStatus} */ ({ phase: "loading", reason: "", notices: [], older: "none", olderError: "", scanLimit: 0 }));
  /** What the session needs from the view of its lines. Old lines are dropped only while the reader follows. */
  view = { isFollowing: () => true, renderedEnd: () => 0, linesChanged: () => {} };
  #connection = new AbortController();
  #closed = new AbortController();

  /** @param {LogQuery} query */
  constructor(query) {
    this.query = query;
  }

  /** Reads the newest lines, in place of those in the buffer. */
  start() {
    this.#connection.abort();
    this.#connection = new AbortController();
    this.buffer.clear();
    this.#update({ phase: "loading", reason: "", older: "none", olderError: "" });
    this.#read(this.#connection.signal);
  }

  close() {
    this.#connection.abort();
    this.#closed.abort();
  }

  /** Adds the lines before the oldest one in the buffer. */
  async loadOlder() {
    const [oldest] = this.buffer.lines;
    if (!oldest || this.status.value.older !== "available") return;
    this.#update({ older: "loading", olderError: "" });
    /** @type {LogEvent[]} */
    const events = [];
    try {
      const until = unixTime(nanosecondsOf(oldest) - 1n);
      await readStream(LOGS_PATH, { ...this.query, until, tail: OLDER_LINES }, (more) => events.push(...more), this.#closed.signal);
      const end = events.find((event) => event.Event === "backlog-end");
      if (!end) throw new Error("The manager has ended the response early.");
      if (this.buffer.lines[0] !== oldest) return;
      this.buffer.prepend(events.filter((event) => event.Event === "line"));
      for (const event of events) if (event.Event !== "line") this.#handleNotice(event);
      if (this.buffer.dropNewest(this.view.renderedEnd())) this.#suspend(BUFFER_FULL);
      this.#update({ older: end.HasOlder ? "available" : "none", scanLimit: end.ScanLimit });
      this.view.linesChanged();
    } catch (error) {
      if (this.buffer.lines[0] === oldest) this.#update({ older: "available", olderError: messageOf(error) });
    }
  }

  /** @param {Partial<LogStatus>} changes */
  #update(changes) {
    this.status.set({ ...this.status.value, ...changes });
  }

  /** @param {string} reason */
  #suspend(reason) {
    this.#connection.abort();
    this.#update({ phase: "suspended", reason });
  }

  /** @param {AbortSignal} signal */
  async #read(signal) {
    while (!signal.aborted) {
      let reason = "The manager has closed the connection.";
      try {
        await this.#connect(signal);
      } catch (error) {
        reason = messageOf(error);
        if (!signal.aborted && error instanceof ApiError && [400, 401, 403, 404].includes(error.status)) {
          this.#update({ phase: "failed", reason });
          return;
        }
      }
      if (signal.aborted || this.status.value.phase === "ended") return;
      this.#update({ phase: "reconnecting", reason });
      await sleep(RECONNECT_DELAY_MS);
    }
  }

  /**
   * Reads one connection to its end. If the buffer has lines, the connection overlaps them, and repeated lines are skipped.
   * @param {AbortSignal} signal
   */
  #connect(signal) {
    const { lines } = this.buffer, [oldest] = lines, newest = lines.at(-1);
    /** @type {Map<string, string>} */
    const readUntil = new Map();
    for (const line of lines) if (line.Time > (readUntil.get(containerOf(line)) ?? "")) readUntil.set(containerOf(line), line.Time);
    const isNew = (/** @type {LogLine} */ line) => line.Time > (readUntil.get(containerOf(line)) ?? "");
    const [first, overlap] = oldest && newest ? [nanosecondsOf(oldest), nanosecondsOf(newest) - OVERLAP_NS] : [0n, 0n];
    const range = newest ? { since: unixTime(first > overlap ? first : overlap), tail: CATCH_UP_LINES } : { tail: FIRST_LINES };
    /** @type {LogLine[]} */
    let received = [], isInBacklog = true, hasBegun = false;
    return readStream(LOGS_PATH, { ...this.query, ...range, follow: !this.query.until }, (/** @type {LogEvent[]} */ events) => {
      if (!hasBegun) this.#update({ notices: [] });
      hasBegun = true;
      for (const event of events) {
        if (event.Event === "line") received.push(event);
        else if (event.Event === "backlog-end") {
          this.#endBacklog(event, newest, received[0]);
          isInBacklog = false;
        } else this.#handleNotice(event);
      }
      if (isInBacklog || signal.aborted) return;
      this.#append(received.filter(isNew));
      received = [];
    }, signal);
  }

  /**
   * @param {BacklogEnd} end
   * @param {LogLine | undefined} newestBefore The newest line of the previous connection.
   * @param {LogLine | undefined} first The first line of the backlog.
   */
  #endBacklog(end, newestBefore, first) {
    const hasGap = newestBefore && first && end.HasOlder && first.Time > newestBefore.Time;
    if (hasGap && !this.view.isFollowing()) {
      this.#suspend(TOO_FAR_BEHIND);
      return;
    }
    if (hasGap) this.buffer.clear();
    if (hasGap || !newestBefore) {
      const scanLimit = this.query.search || this.query.until ? end.ScanLimit : 0;
      this.#update({ older: end.HasOlder ? "available" : "none", scanLimit });
    }
    this.#update({ phase: this.query.until ? "ended" : "live", reason: "" });
  }

  /** @param {Exclude<LogEvent, LogLine>} event */
  #handleNotice(event) {
    const { notices } = this.status.value;
    if (event.Event === "end") this.#update({ phase: "ended", reason: event.Message });
    else if (event.Event === "node-reachable") this.#update({ notices: notices.filter((it) => !("Node" in it) || it.Node !== event.Node) });
    else if (event.Message !== undefined) this.#update({ notices: withNotice(notices, event) });
  }

  /** @param {LogLine[]} lines */
  #append(lines) {
    const isFollowing = this.view.isFollowing();
    this.buffer.append(lines);
    if (isFollowing && this.buffer.dropOldest()) this.#update({ older: "available" });
    if (this.buffer.isFull && this.status.value.phase === "live") this.#suspend(BUFFER_FULL);
    this.view.linesChanged();
  }
}
