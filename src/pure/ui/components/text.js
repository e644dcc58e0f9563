// Commands, messages, times and other text.

import { replaceFlagAdvice } from "../lib/flag-advice.js";
import { formatDuration, formatTime } from "../lib/format.js";
import { html, useEffect, useState } from "../lib/html.js";
import { Store, useStore } from "../lib/store.js";
import { Icon } from "./icon.js";

const COPIED_NOTICE_MS = 1500;
/** The browser's time, which advances every five seconds. */
export const clock = new Store(Date.now());
setInterval(() => clock.set(Date.now()), 5000);

/** @param {{ text: string, label?: string }} props */
export function CopyButton({ text, label = "Copy" }) {
  const [isCopied, setCopied] = useState(false);
  useEffect(() => {
    const timer = isCopied ? setTimeout(() => setCopied(false), COPIED_NOTICE_MS) : 0;
    return () => clearTimeout(timer);
  }, [isCopied]);
  const copy = () => navigator.clipboard.writeText(text).then(() => setCopied(true), () => setCopied(false));
  return html`
    <button type="button" class="quiet icon-button" aria-label=${isCopied ? "Copied" : label} title=${label} onClick=${copy}>
      <${Icon} name=${isCopied ? "check" : "copy"} />
    </button>`;
}

/** @param {{ command: string }} props */
export const CommandLine = ({ command }) =>
  html`<div class="command-line"><code>${command}</code><${CopyButton} text=${command} label="Copy the command" /></div>`;

/**
 * A message of the manager, in which commands are quoted in backticks. Its advice names controls in place of flags.
 * @param {{ text: string }} props
 */
export const Message = ({ text }) => html`
  <span class="message">${replaceFlagAdvice(text).split(/`([^`]+)`/).map((part, index) => (index % 2 === 1 ? html`<code>${part}</code>` : part))}</span>`;

/**
 * Preformatted text that scrolls, also by keyboard.
 * @param {{ label: string, children?: import("../types.js").Children }} props
 */
export const CodeBlock = ({ label, children }) => html`<pre class="code-block" role="group" aria-label=${label} tabindex="0">${children}</pre>`;

/**
 * A difference between two texts, in which added lines start with `+` and removed lines with `-`.
 * @param {{ label: string, lines: string[] }} props
 */
export function Difference({ label, lines }) {
  /** @type {Record<string, string>} */
  const tags = { "+": "ins", "-": "del" };
  return html`<${CodeBlock} label=${label}>${lines.map((line) => html`<${tags[line.charAt(0)] ?? "span"} class="line">${`${line}\n`}<//>`)}<//>`;
}

/**
 * A time relative to now, such as `5 min ago` or `in 3 h`.
 * @param {{ time: string | number }} props RFC 3339, or milliseconds since the epoch.
 */
export function RelativeTime({ time }) {
  useStore(clock);
  const date = new Date(time), age = Date.now() - date.getTime();
  if (Number.isNaN(age)) return null;
  const text = Math.abs(age) < 5000 ? "just now" : age > 0 ? `${formatDuration(age)} ago` : `in ${formatDuration(-age)}`;
  return html`<time datetime=${date.toISOString()} title=${formatTime(time)}>${text}</time>`;
}

/**
 * A link to a site of the cluster, which opens in a new tab.
 * @param {{ url: string, children?: import("../types.js").Children }} props
 */
export const ExternalLink = ({ url, children }) => (/^https?:\/\//.test(url)
  ? html`<a class="external-link" href=${url} target="_blank" rel="noreferrer">${children ?? url}<${Icon} name="external" /></a>`
  : html`<span>${children ?? url}</span>`);
