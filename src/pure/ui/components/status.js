// States and amounts in colour. The colour is never the only sign: there is always text as well.

import { html } from "../lib/html.js";

/** @import { Children, Tone } from "../types.js" */

/** @type {Record<Tone, string>} */
const TONE_LABELS = { good: "healthy", busy: "in progress", warning: "needs attention", bad: "failing", idle: "inactive" };

/**
 * A state, or without a tone a neutral tag.
 * @param {{ tone?: Tone, children?: Children }} props
 */
export const Badge = ({ tone, children }) => html`<span class="badge ${tone ?? "neutral"}">${children}</span>`;

/** @param {{ tone: Tone }} props */
export const StatusDot = ({ tone }) => html`<span class="dot ${tone}" role="img" aria-label=${TONE_LABELS[tone]}></span>`;

/**
 * How much of a capacity is used. It changes colour when it is nearly full.
 * @param {{ label: string, value: number, capacity: number, children?: Children }} props
 */
export function Meter({ label, value, capacity, children }) {
  const share = capacity > 0 ? value / capacity : 0;
  const tone = share > 0.95 ? "bad" : share > 0.85 ? "warning" : "busy";
  return html`<span class="meter"><${Progress} label=${label} value=${value} total=${capacity} tone=${tone} />${children}</span>`;
}

/** @param {{ label: string, value: number, total: number, tone?: Tone }} props */
export const Progress = ({ label, value, total, tone = "busy" }) =>
  html`<progress class=${tone} aria-label=${label} max=${total || 1} value=${value}></progress>`;
