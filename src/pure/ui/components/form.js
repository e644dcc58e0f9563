// Form fields, and filters that keep their values in the address.

import { html, useId } from "../lib/html.js";
import { useQueryParameter } from "../lib/router.js";

/** @import { Children } from "../types.js" */

/**
 * Returns the value of the input, select or text area that an event is about.
 * @param {Event} event
 */
export const valueOf = (event) => /** @type {HTMLInputElement} */ (event.currentTarget).value;

/**
 * An input with its label.
 * @param {{ label: string, hint?: Children, children?: Children }} props
 */
export const Field = ({ label, hint, children }) => html`
  <div class="field"><label><span>${label}</span>${children}</label>${hint && html`<small class="muted">${hint}</small>`}</div>`;

/**
 * An input for names and values, which the browser neither completes nor corrects. Further properties become its attributes.
 * @param {{ value: string, onValue: (value: string) => void } & Record<string, unknown>} props
 */
export const TextInput = ({ onValue, ...attributes }) => html`
  <input autocomplete="off" autocapitalize="off" spellcheck=${false} ...${attributes} onInput=${(/** @type {Event} */ event) => onValue(valueOf(event))} />`;

/** @param {{ value: string, onValue: (value: string) => void, options: [value: string, label: string][] } & Record<string, unknown>} props */
export const Select = ({ onValue, options, ...attributes }) => html`
  <select ...${attributes} onChange=${(/** @type {Event} */ event) => onValue(valueOf(event))}>
    ${options.map(([value, text]) => html`<option key=${value} value=${value}>${text}</option>`)}
  </select>`;

/** @param {{ checked: boolean, onValue: (checked: boolean) => void, children?: Children }} props */
export const Checkbox = ({ checked, onValue, children }) => html`
  <label class="checkbox"><input type="checkbox" checked=${checked} onChange=${() => onValue(!checked)} />${children}</label>`;

/**
 * A text filter.
 * @param {{ label: string, parameter?: string }} props
 */
export function FilterInput({ label, parameter = "filter" }) {
  const [text, setText] = useQueryParameter(parameter);
  return html`
    <input type="search" aria-label=${label} placeholder=${label} value=${text} autocomplete="off" spellcheck=${false}
      onInput=${(/** @type {Event} */ event) => setText(valueOf(event))} />`;
}

/**
 * Returns a function that says whether any of its texts contains the text of a `FilterInput`.
 * @param {string} [parameter]
 * @returns {(...texts: (string | null | undefined)[]) => boolean}
 */
export function useFilter(parameter = "filter") {
  const wanted = useQueryParameter(parameter)[0].trim().toLowerCase();
  return (...texts) => wanted === "" || texts.some((text) => text?.toLowerCase().includes(wanted));
}

/**
 * A checkbox whose parameter is "true" while it is checked.
 * @param {{ label: string, parameter: string }} props
 */
export function FilterCheckbox({ label, parameter }) {
  const [value, setValue] = useQueryParameter(parameter);
  return html`<${Checkbox} checked=${value !== ""} onValue=${() => setValue(value ? "" : "true")}>${label}<//>`;
}

/**
 * A choice among any number of values.
 * @param {{ label: string, parameter: string, options: [value: string, label: string][], fallback?: string }} props
 */
export function FilterSelect({ label, parameter, options, fallback }) {
  const [current, setValue] = useQueryParameter(parameter, fallback);
  return html`<${Select} aria-label=${label} value=${current} onValue=${setValue} options=${options} />`;
}

/**
 * A choice among a few values, which are all visible.
 * @param {{ label: string, parameter: string, options: [value: string, label: string][], fallback?: string }} props
 */
export function FilterSegments({ label, parameter, options, fallback }) {
  const [current, setValue] = useQueryParameter(parameter, fallback);
  const name = useId();
  return html`
    <div class="segments" role="radiogroup" aria-label=${label}>
      ${options.map(([value, text]) => html`
        <label><input type="radio" name=${name} checked=${value === current} onChange=${() => setValue(value)} />${text}</label>`)}
    </div>`;
}
