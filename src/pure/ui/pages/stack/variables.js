// The variables of stack files, each with where its value comes from, and an input to set it.

import { valueOf } from "../../components/form.js";
import { Card } from "../../components/layout.js";
import { Badge } from "../../components/status.js";
import { Table } from "../../components/table.js";
import { html } from "../../lib/html.js";

/** @import { Column } from "../../components/table.js" */
/** @import { StackVariable } from "../../api-types.js" */

/** @typedef {Record<string, string | null>} VariableValues A variable that is `null` is left unset on purpose. */

/** @param {{ variables: StackVariable[], values: VariableValues, onChange: (values: VariableValues) => void }} props */
export function Variables({ variables, values, onChange }) {
  /** @type {(name: string, value: string | null | undefined) => void} */
  const set = (name, value) => {
    const others = Object.fromEntries(Object.entries(values).filter(([other]) => other !== name));
    onChange(value === undefined ? others : { ...others, [name]: value });
  };
  /** @param {StackVariable} variable */
  const source = ({ Name: name, Source: kind }) => {
    if (Object.hasOwn(values, name)) return html`<${Badge}>${values[name] === null ? "left unset" : "set here"}<//>`;
    if (kind === "missing") return html`<${Badge} tone="bad">needs a value<//>`;
    return html`<${Badge}>${{ stored: "stored", deployed: "as deployed", unset: "default", request: "not set here" }[kind]}<//>`;
  };
  /** @type {Column<StackVariable>[]} */
  const columns = [
    { label: "Variable", cell: (variable) => html`<span class="row"><code>${variable.Name}</code>${source(variable)}</span>` },
    {
      label: "Value",
      cell: ({ Name: name, Value: value }) => html`
        <span class="row">
          <input aria-label=${`Value of ${name}`} value=${values[name] ?? ""} placeholder=${value ?? ""} disabled=${values[name] === null}
            autocomplete="off" spellcheck=${false} onInput=${(/** @type {Event} */ event) => set(name, valueOf(event) || undefined)} />
          <label class="checkbox">
            <input type="checkbox" aria-label=${`Leave unset: ${name}`} checked=${values[name] === null}
              onChange=${() => set(name, values[name] === null ? undefined : null)} />Leave unset
          </label>
        </span>`,
    },
  ];
  return html`
    <${Card} title="Variables">
      <p class="muted">A value that you enter is stored with the deploy. The others are stored already, or come from the running services.</p>
      <${Table} label="Variables" columns=${columns} rows=${variables} rowKey=${(/** @type {StackVariable} */ variable) => variable.Name} />
    <//>`;
}
