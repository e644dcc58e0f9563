// Holds a contiguous range of log lines in bounded memory.

/** @import { LogLine } from "./types.js" */

/** The capacity of the buffer. A line counts once for each 500 characters that it has begun. */
export const CAPACITY = 25_000;
/** How much of the capacity is used while the reader follows. The rest is for the lines that arrive during a pause. */
const FOLLOWING_SIZE = 5_000;

const sizeOf = (/** @type {LogLine} */ line) => 1 + Math.floor(line.Text.length / 500);

/** Log lines without a gap. A line keeps its index when others are added or dropped at either end. */
export class LogBuffer {
  /** @type {LogLine[]} */
  lines = [];
  /** The index of the oldest line. */
  start = 0;
  #size = 0;

  /** The index after the newest line. */
  get end() {
    return this.start + this.lines.length;
  }

  get isFull() {
    return this.#size >= CAPACITY;
  }

  /**
   * @param {number} start
   * @param {number} end
   */
  slice(start, end) {
    return this.lines.slice(start - this.start, end - this.start);
  }

  /** @param {LogLine[]} lines */
  append(lines) {
    for (const line of lines) {
      this.lines.push(line);
      this.#size += sizeOf(line);
    }
  }

  /** @param {LogLine[]} lines */
  prepend(lines) {
    this.lines = lines.concat(this.lines);
    this.start -= lines.length;
    for (const line of lines) this.#size += sizeOf(line);
  }

  /** Drops the oldest lines that a reader who follows does not need, and returns whether there were any. */
  dropOldest() {
    let count = 0;
    for (const line of this.lines) {
      if (this.#size <= FOLLOWING_SIZE) break;
      this.#size -= sizeOf(line);
      count += 1;
    }
    this.lines.splice(0, count);
    this.start += count;
    return count > 0;
  }

  /**
   * Drops the newest lines beyond the capacity, and returns whether there were any.
   * @param {number} keepBefore The index before which no line is dropped.
   */
  dropNewest(keepBefore) {
    const end = this.end;
    while (this.#size > CAPACITY && this.end > keepBefore) {
      const line = this.lines.pop();
      this.#size -= line ? sizeOf(line) : 0;
    }
    return this.end < end;
  }

  /** Drops all lines. Later lines get new indexes. */
  clear() {
    this.start = this.end + 1;
    this.lines = [];
    this.#size = 0;
  }
}
