// Numbers, times, names and commands as text.

/** Compares names, with `web.2` before `web.10`. */
export const { compare: compareNames } = new Intl.Collator("en", { numeric: true });

/**
 * Formats a number with about three significant digits.
 * @param {number} value
 */
export const formatNumber = (value) =>
  value.toLocaleString("en", { maximumFractionDigits: Math.abs(value) >= 100 ? 0 : Math.abs(value) >= 10 ? 1 : 2 });

/**
 * Formats a count with its noun, such as `3 tasks`.
 * @param {number} count
 * @param {string} noun
 * @param {string} [pluralNoun]
 */
export const plural = (count, noun, pluralNoun = `${noun}s`) => `${count.toLocaleString("en")} ${count === 1 ? noun : pluralNoun}`;

/** @param {number} bytes */
export function formatBytes(bytes) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  const power = Math.min(units.length - 1, Math.floor(Math.log2(Math.max(1, bytes)) / 10));
  return `${formatNumber(bytes / 1024 ** power)} ${units[power]}`;
}

/** @param {number} nanoCpus */
export const formatCores = (nanoCpus) => `${formatNumber(nanoCpus / 1e9)} ${nanoCpus === 1e9 ? "core" : "cores"}`;

/**
 * @param {number} part
 * @param {number} total
 */
export const formatPercent = (part, total) => `${total > 0 ? Math.round((100 * part) / total) : 0} %`;

/**
 * Formats a duration in one unit, such as `40 ms`, `12 s` or `3 days`.
 * @param {number} milliseconds
 */
export function formatDuration(milliseconds) {
  const seconds = Math.max(0, milliseconds) / 1000;
  if (seconds > 0 && seconds < 1) return `${formatNumber(milliseconds)} ms`;
  if (seconds < 90) return `${Math.round(seconds)} s`;
  if (seconds < 90 * 60) return `${Math.round(seconds / 60)} min`;
  return seconds < 48 * 3600 ? `${Math.round(seconds / 3600)} h` : plural(Math.round(seconds / 86400), "day");
}

/**
 * Formats a date and time in the browser's time zone.
 * @param {string | number} time RFC 3339, or milliseconds since the epoch.
 */
export const formatTime = (time) => new Date(time).toLocaleString(undefined, { dateStyle: "medium", timeStyle: "medium" });

/**
 * Returns an image's name without its digest.
 * @param {string} image
 */
export const shortImage = (image) => image.split("@")[0];

/** @param {string} text */
export const capitalize = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/**
 * Returns a command line that a POSIX shell splits into exactly these arguments: `command("service", "scale", "web=3")`.
 * @param {(string | number | false | null | undefined)[]} words The arguments of `swarm`; `false`, `null` and `undefined` are left out.
 */
export function command(...words) {
  /** @param {string} word */
  const quote = (word) => (/^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);
  return ["swarm", ...words.filter((word) => word != null && word !== false).map((word) => quote(String(word)))].join(" ");
}
