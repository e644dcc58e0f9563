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
 * Returns the changed lines of a text with a few lines around them, for `Difference`. Equal texts give no lines.
 * @param {string} beforeText
 * @param {string} afterText
 */
export function differingLines(beforeText, afterText) {
  const [before = [], after = []] = [beforeText, afterText].map((text) => (text === "" ? [] : text.replace(/\r?\n$/, "").split(/\r?\n/)));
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
  return lines.flatMap((line, index) => (!isShown[index] ? [] : index > 0 && !isShown[index - 1] ? ["  ⋯", line] : [line]));
}
