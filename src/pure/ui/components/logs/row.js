// Creates the element of a log line. Its text only ever becomes text nodes.

import { href } from "../../lib/router.js";
import { parseAnsi } from "./ansi.js";

/** @import { LogLine, LogQuery, StyledText } from "./types.js" */

/** The number of `log-source-N` classes in logs.css. */
const SOURCE_COLOURS = 6;
const MAX_HIGHLIGHTS = 100;
const TIME_FORMAT = new Intl.DateTimeFormat("en", {
  month: "short", day: "2-digit", hour: "2-digit", minute: "2-digit", second: "2-digit", fractionalSecondDigits: 3, hourCycle: "h23",
});

/**
 * Escapes a text for a regular expression, of the browser or of `--grep`.
 * @param {string} text
 */
export const escapePattern = (text) => text.replace(/[\\.+*?()|[\]{}^$]/g, "\\$&");

/**
 * Returns the name of the task and the container that wrote a line, such as `shop_web.2/shipper`.
 * @param {LogLine} line
 */
export const sourceName = ({ Service, Slot, Node, Container }) => `${Service}.${Slot ?? Node}${Container && `/${Container}`}`;

/**
 * @param {string} tag
 * @param {string} className
 * @param {(Node | string)[]} children
 */
function element(tag, className, ...children) {
  const created = document.createElement(tag);
  if (className) created.className = className;
  created.append(...children);
  return created;
}

/**
 * Returns the nodes of a line's text, with a `mark` around each match, also where it spans parts of different styles.
 * @param {StyledText[]} parts
 * @param {RegExp | null} search
 */
function textNodes(parts, search) {
  const matches = search ? [...parts.map(({ text }) => text).join("").matchAll(search)].slice(0, MAX_HIGHLIGHTS) : [];
  let offset = 0;
  return parts.flatMap(({ text, classes }) => {
    /** @type {(Node | string)[]} */
    const nodes = [];
    let position = 0;
    for (const match of matches) {
      const [start, end] = [Math.max(0, match.index - offset), Math.min(text.length, match.index + match[0].length - offset)];
      if (start >= end) continue;
      nodes.push(text.slice(position, start), element("mark", "", text.slice(start, end)));
      position = end;
    }
    nodes.push(text.slice(position));
    offset += text.length;
    return classes ? [element("span", classes, ...nodes)] : nodes;
  });
}

/**
 * Creates the element for the text of a line.
 * @param {LogLine} line
 * @param {RegExp | null} search
 */
function createLineText(line, search) {
  const text = element("span", "log-text", ...textNodes(parseAnsi(line.Text), search));
  if (line.Truncated) text.append(element("span", "muted", " … (truncated)"));
  return text;
}

/**
 * Returns a function that creates the rows of one viewer. Tasks get their colours in the order in which they appear.
 * @param {LogQuery} query
 * @param {HTMLElement} container The parent of the rows, on which the width of the column of task names is set.
 * @returns {(line: LogLine) => HTMLElement}
 */
export function rowFactory({ search, stack }, container) {
  const pattern = search ? new RegExp(escapePattern(search), "giu") : null;
  /** @type {Map<string, number>} */
  const colours = new Map();
  let sourceWidth = 0;
  return (line) => {
    const colour = colours.get(line.Task) ?? colours.size % SOURCE_COLOURS;
    colours.set(line.Task, colour);
    const time = element("time", "", `${TIME_FORMAT.format(new Date(line.Time)).replace(",", "")} `);
    time.title = line.Time;
    const name = sourceName(line);
    const shortName = stack && name.startsWith(`${stack}_`) ? name.slice(stack.length + 1) : name;
    if (shortName.length > sourceWidth) {
      sourceWidth = shortName.length;
      container.style.setProperty("--log-source-width", `${sourceWidth + 2}ch`);
    }
    const source = element("a", `log-source log-source-${colour}`, `${shortName} `);
    // Thousands of links must not lie in the way of the Tab key. The task filter leads to the same tasks.
    const title = `${name} on ${line.Node}, task ${line.Task.slice(0, 12)}, ${line.Stream}`;
    Object.assign(source, { href: href(["tasks", line.Task]), title, tabIndex: -1, draggable: false });
    return element("div", `log-row log-${line.Stream}`, time, source, createLineText(line, pattern));
  };
}
