// Converts a log line to harmless text with CSS classes. Colours and font styles are kept, other escape sequences are
// removed, and control characters are made visible.

/** @import { StyledText } from "./types.js" */
/** @typedef {{ foreground: string, background: string, styles: Set<string> }} TextStyle */

/* eslint-disable no-control-regex -- control characters are the subject of this module */
/** A control sequence (CSI) with its parameters and final byte, a terminated string such as OSC, or a short escape. */
const ESCAPE_SEQUENCE = /\x1b(?:\[([0-?]*)[ -/]*([@-~])|[\]PX^_][^\x07\x1b]*(?:\x07|\x1b\\)|[ -/]+[0-~]|[0-OQ-WYZ\\`-~])/g;
/** Control characters except the tab, line separators, and the characters that change the direction of text. */
const CONTROL_CHARACTER = /[\x00-\x08\x0a-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]/g;
/* eslint-enable no-control-regex */

/** The colours in the order of their codes. Black and white become the theme's own colours, so that they stay legible. */
const COLOURS = ["grey", "red", "green", "yellow", "blue", "magenta", "cyan", ""];
/** @type {Record<number, string>} */
const STYLES = { 1: "bold", 3: "italic", 4: "underline" };
/** @type {Record<number, string>} */
const STYLE_RESETS = { 22: "bold", 23: "italic", 24: "underline" };
/** The number of styled parts after which the rest of a line is plain, so that no line is expensive to draw. */
const MAX_PARTS = 200;

/**
 * Splits a log line into parts of the same style.
 * @param {string} line
 * @returns {StyledText[]}
 */
export function parseAnsi(line) {
  /** @type {StyledText[]} */
  const parts = [];
  /** @type {TextStyle} */
  const style = { foreground: "", background: "", styles: new Set() };
  const add = (/** @type {string} */ raw) => {
    const text = raw.replace(CONTROL_CHARACTER, visibleForm);
    const classes = parts.length < MAX_PARTS ? classesOf(style) : "";
    const last = parts.at(-1);
    if (last?.classes === classes) last.text += text;
    else if (text) parts.push({ text, classes });
  };
  let position = 0;
  for (const match of line.matchAll(ESCAPE_SEQUENCE)) {
    add(line.slice(position, match.index));
    if (match[2] === "m") applyGraphicRendition(style, match[1] ?? "");
    position = match.index + match[0].length;
  }
  add(line.slice(position));
  return parts;
}

/**
 * Returns a log line without escape sequences and with visible control characters.
 * @param {string} line
 */
export function plainText(line) {
  return line.replace(ESCAPE_SEQUENCE, "").replace(CONTROL_CHARACTER, visibleForm);
}

/** @param {string} character */
function visibleForm(character) {
  const code = character.charCodeAt(0);
  if (code < 0x20) return String.fromCharCode(0x2400 + code);
  return `<U+${code.toString(16).toUpperCase().padStart(4, "0")}>`;
}

/** @param {TextStyle} style */
function classesOf({ foreground, background, styles }) {
  const names = [foreground, background && `on-${background}`, ...styles];
  return names.filter(Boolean).map((name) => `ansi-${name}`).join(" ");
}

/**
 * Applies the parameters of a "select graphic rendition" sequence. Blinking, concealed and inverse text are ignored.
 * @param {TextStyle} style
 * @param {string} parameters
 */
function applyGraphicRendition(style, parameters) {
  const codes = parameters.replaceAll("::", ":").split(/[;:]/).map(Number);
  for (let code = codes.shift(); code !== undefined; code = codes.shift()) {
    const [tens, digit] = [Math.floor(code / 10), code % 10];
    const [added, removed] = [STYLES[code], STYLE_RESETS[code]];
    if (code === 0) Object.assign(style, { foreground: "", background: "", styles: new Set() });
    else if (added) style.styles.add(added);
    else if (removed) style.styles.delete(removed);
    else if ([3, 4, 9, 10].includes(tens)) {
      const colour = digit === 8 ? extendedColour(codes) : (COLOURS[digit] ?? "");
      style[tens % 3 === 0 ? "foreground" : "background"] = colour;
    }
  }
}

/**
 * Takes the parameters of an indexed or RGB colour from the front of `codes`, and returns the nearest basic colour.
 * @param {number[]} codes
 */
function extendedColour(codes) {
  if (codes.shift() === 2) return nearestColour(codes.splice(0, 3));
  const index = codes.shift() ?? 0;
  if (index < 16) return COLOURS[index % 8] ?? "";
  if (index >= 232) return "grey";
  return nearestColour([36, 6, 1].map((step) => Math.floor((index - 16) / step) % 6));
}

/** @param {number[]} channels The red, green and blue intensities, on any scale. */
function nearestColour(channels) {
  const [low, high] = [Math.min(...channels), Math.max(...channels)];
  if (high - low <= high / 4) return "";
  const code = channels.reduce((sum, value, bit) => sum + (value > low + (high - low) / 3 ? 1 << bit : 0), 0);
  return COLOURS[code] ?? "";
}
