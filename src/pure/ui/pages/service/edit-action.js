// The dialog that changes the image and the environment variables of a service. It sends only what the user has changed.

import { Field, valueOf } from "../../components/form.js";
import { command, shortImage } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { plannedAction } from "./planned-action.js";

/** @import { ServiceConfigurationResponse, ServiceDetailResponse } from "../../api-types.js" */
/** @typedef {{ key: number, name: string, value: string }} Variable */
/** @typedef {{ image: string, variables: Variable[] }} EditForm */

const VARIABLE_PREFIX = "Env.";

/** @param {{ variables: Variable[], onChange: (variables: Variable[]) => void }} props */
function VariableInputs({ variables, onChange }) {
  /** @type {(changed: Variable, part: "name" | "value") => (event: Event) => void} */
  const edit = (changed, part) => (event) => onChange(variables.map((variable) => (variable === changed ? { ...variable, [part]: valueOf(event) } : variable)));
  const add = () => onChange([...variables, { key: (variables.at(-1)?.key ?? 0) + 1, name: "", value: "" }]);
  return html`
    <div class="field" role="group" aria-label="Environment variables">
      <span>Environment variables</span>
      ${variables.map((variable, index) => html`
        <div class="variable-inputs" key=${variable.key}>
          <input class="mono" aria-label=${`Name of variable ${index + 1}`} placeholder="NAME" required pattern="[^=]+" autocomplete="off" spellcheck=${false}
            value=${variable.name} onInput=${edit(variable, "name")} />
          <${variable.value.includes("\n") ? "textarea" : "input"} class="mono" aria-label=${`Value of ${variable.name || `variable ${index + 1}`}`}
            autocomplete="off" spellcheck=${false} value=${variable.value} onInput=${edit(variable, "value")} />
          <button type="button" class="quiet" aria-label=${`Remove ${variable.name || `variable ${index + 1}`}`}
            onClick=${() => onChange(variables.filter((other) => other !== variable))}>Remove</button>
        </div>`)}
      <div><button type="button" onClick=${add}>Add variable</button></div>
    </div>`;
}

/**
 * @param {EditForm} before
 * @param {EditForm} after
 */
function differenceOf(before, after) {
  const [known, wanted] = [before, after].map(({ variables }) => new Map(variables.filter(({ name }) => name).map(({ name, value }) => [name, value])));
  return {
    Image: after.image.trim() === before.image ? undefined : after.image.trim(),
    SetEnv: [...wanted].filter(([name, value]) => known.get(name) !== value).map(([name, value]) => `${name}=${value}`),
    RemoveEnv: [...known.keys()].filter((name) => !wanted.has(name)),
  };
}

/**
 * @param {ServiceDetailResponse} detail
 * @param {ServiceConfigurationResponse} configuration
 */
export function editAction(detail, { Fields: fields, Version: version }) {
  /** @type {EditForm} */
  const initial = {
    image: shortImage(fields.Image ?? ""),
    variables: Object.entries(fields).filter(([path]) => path.startsWith(VARIABLE_PREFIX))
      .map(([path, value], key) => ({ key, name: path.slice(VARIABLE_PREFIX.length), value })),
  };
  return plannedAction(detail, {
    title: `Edit ${detail.Name}`, confirmLabel: "Update", isWide: true, done: `${detail.Name} is being updated.`, values: initial, version,
    form: ({ image, variables }, update) => html`
      <${Field} label="Image">
        <input class="mono" required autocomplete="off" spellcheck=${false} value=${image} onInput=${(/** @type {Event} */ event) => update({ image: valueOf(event) })} />
      <//>
      <${VariableInputs} variables=${variables} onChange=${(/** @type {Variable[]} */ changed) => update({ variables: changed })} />`,
    request(values) {
      const edit = differenceOf(initial, values);
      return edit.Image === undefined && edit.SetEnv.length + edit.RemoveEnv.length === 0 ? null : { Kind: "update", ...edit };
    },
    command(values) {
      const { Image: image, SetEnv: set, RemoveEnv: remove } = differenceOf(initial, values);
      const flags = [...(image ? ["--image", image] : []), ...set.flatMap((line) => ["--env-add", line]), ...remove.flatMap((name) => ["--env-rm", name])];
      return command("service", "update", ...flags, detail.Name);
    },
  });
}
