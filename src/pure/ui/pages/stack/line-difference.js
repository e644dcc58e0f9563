// The difference between two texts, line by line.

const CONTEXT_LINES = 3;
/** The largest table of common subsequences that is computed. Beyond it, the whole differing part counts as replaced. */
const MAX_TABLE_CELLS = 4e6;

/**
 * Returns the lines of both texts, each after `-`, `+` or a space, with a longest common subsequence unchanged.
 * @param {string[]} before
 * @param {string[]} after
 */
function markLines(before, after) {
  const width = after.length + 1, isSmall = before.length * after.length <= MAX_TABLE_CELLS;
  const lengths = new Uint16Array(isSmall ? (before.length + 1) * width : 0);
  /** @type {(row: number, column: number) => number} */
  const common = (row, column) => lengths[row * width + column] ?? 0;
  for (let row = isSmall ? before.length - 1 : -1; row >= 0; row--) {
    for (let column = after.length - 1; column >= 0; column--) {
      lengths[row * width + column] = before[row] === after[column] ? common(row + 1, column + 1) + 1 : Math.max(common(row + 1, column), common(row, column + 1));
    }
  }
  const lines = [];
  for (let row = 0, column = 0; row < before.length || column < after.length;) {
    if (before[row] === after[column]) {
      lines.push(`  ${before[row++]}`);
      column++;
    } else if (row < before.length && (column === after.length || common(row + 1, column) >= common(row, column + 1))) lines.push(`- ${before[row++]}`);
    else lines.push(`+ ${after[column++]}`);
  }
  return lines;
}

/**
 * Returns the marked lines of both texts, and for each whether it is near a change.
 * @param {string[]} before
 * @param {string[]} after
 */
function compareLines(before, after) {
  const shorter = Math.min(before.length, after.length);
  let start = 0, end = 0;
  while (start < shorter && before[start] === after[start]) start++;
  while (end < shorter - start && before.at(-1 - end) === after.at(-1 - end)) end++;
  /** @param {string} line */
  const unchanged = (line) => `  ${line}`;
  const lines = [
    ...before.slice(0, start).map(unchanged),
    ...markLines(before.slice(start, before.length - end), after.slice(start, after.length - end)),
    ...before.slice(before.length - end).map(unchanged),
  ];
  const isShown = lines.map((_, index) => lines.slice(Math.max(0, index - CONTEXT_LINES), index + CONTEXT_LINES + 1).some((line) => !line.startsWith(" ")));
  return { lines, isShown };
}

/**
 * Returns the changed lines of a text with a few lines around them, for `Difference`. Equal texts give no lines.
 * @param {string} beforeText
 * @param {string} afterText
 */
export function differingLines(beforeText, afterText) {
  const [before = [], after = []] = [beforeText, afterText].map((text) => (text === "" ? [] : text.replace(/\r?\n$/, "").split(/\r?\n/)));
  const { lines, isShown } = compareLines(before, after);
  return lines.flatMap((line, index) => (!isShown[index] ? [] : index > 0 && !isShown[index - 1] ? ["  ⋯", line] : [line]));
}

/**
 * Returns a patch for `git apply` that turns one text of a file into another. Equal texts give none.
 * @param {string} name
 * @param {string} beforeText
 * @param {string} afterText
 */
export function unifiedDiff(name, beforeText, afterText) {
  if (beforeText === afterText) return "";
  const { lines, isShown } = compareLines(beforeText.split(/(?<=\n)/), afterText.split(/(?<=\n)/));
  /** @type {(start: number, end: number, otherMark: string) => number} */
  const count = (start, end, otherMark) => lines.slice(start, end).filter((line) => !line.startsWith(otherMark)).length;
  const hunks = lines.map((_, start) => {
    if (!isShown[start] || isShown[start - 1]) return "";
    const end = [...isShown, false].indexOf(false, start);
    const [from, to] = ["+", "-"].map((mark) => `${count(0, start, mark) + 1},${count(start, end, mark)}`);
    const body = lines.slice(start, end).map((line) => `${line[0]}${line.slice(2)}${line.endsWith("\n") ? "" : "\n\\ No newline at end of file\n"}`);
    return `@@ -${from} +${to} @@\n${body.join("")}`;
  });
  // git takes only paths below its working directory.
  const path = /^(\/|\.\.\/)/.test(name) ? name.split("/").at(-1) : name.replace(/^\.\//, "");
  return `--- a/${path}\n+++ b/${path}\n${hunks.join("")}`;
}
