// The two dialogs of a form that edits a stack's file: its fields, and the review of the changed lines with their plan.

import { NextStep } from "../../../components/action.js";
import { Checkbox, Field, TextInput } from "../../../components/form.js";
import { Loading, Notice } from "../../../components/layout.js";
import { CopyButton, Message } from "../../../components/text.js";
import { apiPath, change, messageOf } from "../../../lib/api.js";
import { saveFile } from "../../../lib/download.js";
import { capitalize, command } from "../../../lib/format.js";
import { html, useEffect, useLayoutEffect, useRef, useState } from "../../../lib/html.js";
import { href } from "../../../lib/router.js";
import { apply, success } from "../actions.js";
import { FileDifferences } from "../deploy.js";
import { unifiedDiff } from "../line-difference.js";
import { PlanView } from "../plan.js";

/** @import { Action } from "../../../components/action.js" */
/** @import { Children } from "../../../types.js" */
/** @import { StackFormEdit, StackFormRequest, StackFormResponse } from "../../../api-types.js" */

/**
 * @template Values
 * @typedef {object} FileForm
 * @property {string} stack
 * @property {string} title
 * @property {(settings: StackFormResponse) => Values} initial Throws if the form does not apply to the stack.
 * @property {(values: Values, update: (changes: Partial<Values>) => void, settings: StackFormResponse) => Children} fields
 * @property {(values: Values, settings: StackFormResponse) => StackFormEdit} edit
 * @property {boolean} [addsImage] Whether the plan asks a registry about an image.
 */

/**
 * @typedef {object} FormState
 * @property {StackFormResponse} [settings] The stack's settings at the time when the form was opened.
 * @property {any} [fields]
 * @property {Record<string, string | null>} variables The file's variables whose values the cluster does not know.
 * @property {boolean} keepsTags
 */

/** @type {(stack: string, request: Partial<StackFormRequest>) => Promise<StackFormResponse>} */
const requestEdit = (stack, request) => change("POST", apiPath`/x/v1/stacks/${stack}/edit`, request);

/** @param {StackFormResponse} response */
const errorsOf = (response) => response.Plan?.Errors.map((error) => error.Text).join("\n");

/** @param {StackFormResponse} response */
const patchOf = ({ FilesBefore: before, Files: after }) => after.map((file, index) => unifiedDiff(file.Name, before[index]?.Text ?? "", file.Text)).join("");

/** @type {(stack: string, response: StackFormResponse) => void} */
const savePatch = (stack, response) => saveFile(`${stack}.patch`, [patchOf(response)]);

/**
 * Returns the settings of a service, and throws if the stack's file lacks it.
 * @param {StackFormResponse} settings
 * @param {string} stack
 * @param {string} name The service's name in the cluster.
 */
export function serviceNamed(settings, stack, name) {
  const service = settings.Services.find((it) => `${stack}_${it.Name}` === name);
  if (!service) throw new Error(`The stack's file has no service ${name}. Add it there first.`);
  return service;
}

/** @param {{ form: FileForm<any>, state: FormState, update: (changes: Partial<FormState>) => void }} props */
function Fields({ form, state: { settings, fields, variables, keepsTags }, update }) {
  const [error, setError] = useState(""), element = useRef(/** @type {HTMLElement | null} */ (null));
  useEffect(() => {
    if (!settings) requestEdit(form.stack, {}).then((it) => update({ settings: it, fields: form.initial(it) })).catch((it) => setError(messageOf(it)));
  }, []);
  useLayoutEffect(() => /** @type {HTMLElement | null | undefined} */ (element.current?.querySelector("input, select"))?.focus(), [settings]);
  if (error) {
    /** @param {Event} event */
    const close = (event) => /** @type {HTMLElement} */ (event.currentTarget).closest("dialog")?.close();
    const link = html`<a href=${href(["stacks", form.stack, "file"])} onClick=${close}>Open the file</a>`;
    return html`<div role="alert"><${Notice} tone="warning" title="This form cannot be used" actions=${link}><${Message} text=${capitalize(error)} /><//></div>`;
  }
  if (!settings) return html`<${Loading} />`;
  return html`
    <div class="stacked" ref=${element}>
      ${form.fields(fields, (changes) => update({ fields: { ...fields, ...changes } }), settings)}
      ${Object.entries(variables).map(([name, value]) => html`
        <${Field} key=${name} label=${`Variable ${name}`} hint="The deploy stores it. If you enter nothing, it stays unset.">
          <${TextInput} value=${value ?? ""} onValue=${(/** @type {string} */ text) => update({ variables: { ...variables, [name]: text || null } })} />
        <//>`)}
      ${form.addsImage && !settings.IsFollowed && html`
        <${Checkbox} checked=${keepsTags} onValue=${() => update({ keepsTags: !keepsTags })}>Use the image tag as written, without asking a registry<//>`}
    </div>`;
}

/**
 * Returns the action that shows a form's fields. It changes nothing, and leads to the review.
 * @template Values
 * @param {FileForm<Values>} form
 * @param {FormState} [values]
 * @returns {Action<FormState>}
 */
export function fileFormAction(form, values = { variables: {}, keepsTags: false }) {
  /** @type {((changes: Partial<FormState>) => void) | undefined} */
  let updateState;
  return {
    title: form.title,
    confirmLabel: "Review",
    values,
    isComplete: (state) => Boolean(state.settings),
    form: (state, update) => {
      updateState = update;
      return html`<${Fields} form=${form} state=${state} update=${update} />`;
    },
    command: () => `# After editing the file:\n${command("stack", "plan", form.stack)}`,
    run: async (state) => {
      const settings = /** @type {StackFormResponse} */ (state.settings);
      const KeepImageTags = state.keepsTags || !form.addsImage || settings.IsFollowed;
      const request = { Edit: form.edit(state.fields, settings), FilesOf: settings.FilesOf, Variables: state.variables, KeepImageTags };
      const response = await requestEdit(form.stack, request), back = () => fileFormAction(form, state);
      if (patchOf(response) === "") throw new Error("The stack's file has these settings already.");
      if (response.IsFollowed) return new NextStep(commitAction(form, response, back));
      if (!errorsOf(response)) return new NextStep(deployAction(form, request, response, back));
      const missing = response.Plan?.Variables.filter((it) => it.Source === "missing").map((it) => [it.Name, null]) ?? [];
      updateState?.({ variables: { ...state.variables, ...Object.fromEntries(missing) } });
      throw new Error(errorsOf(response));
    },
  };
}

/** @param {{ response: StackFormResponse }} props */
const Notes = ({ response }) => response.Notes.map((note) => html`<p><${Message} text=${note} /></p>`);

/** @param {{ stack: string, response: StackFormResponse }} props */
const PatchButtons = ({ stack, response }) => !response.IsReformatted && html`
  <div class="row">
    <button type="button" onClick=${() => savePatch(stack, response)}>Download patch</button>
    <${CopyButton} text=${patchOf(response)} label="Copy the patch" />
    <span class="muted">For your own copy of the file.</span>
  </div>`;

/**
 * The review for a stack that follows git, which changes nothing.
 * @param {FileForm<any>} form
 * @param {StackFormResponse} response
 * @param {() => Action<any>} back
 * @returns {Action<{}>}
 */
const commitAction = ({ stack, title }, response, back) => ({
  title,
  confirmLabel: "Download patch",
  isWide: true,
  back,
  form: () => html`
    <${Notice} title="Commit these lines">
      This stack follows a git repository, so it changes when you push them.
      ${response.IsReformatted && " Copy them by hand: the stored file hides the values of secrets, so a patch does not fit yours."}
    <//>
    <${FileDifferences} before=${response.FilesBefore} after=${response.Files} />
    <${Notes} response=${response} />`,
  plan: async () => (errorsOf(response)
    ? html`<${Notice} tone="warning" title="The commit may fail to deploy"><${Message} text=${errorsOf(response)} /><//>`
    : html`<${PlanView} plan=${response.Plan} />`),
  command: () => `git apply ${stack}.patch`,
  run: async () => {
    savePatch(stack, response);
    return `Apply ${stack}.patch in the repository, then commit and push.`;
  },
});

/**
 * The review that deploys exactly the files and the plan that it shows.
 * @param {FileForm<any>} form
 * @param {StackFormRequest} request
 * @param {StackFormResponse} first
 * @param {() => Action<any>} back
 * @returns {Action<{ isAtomic: boolean }>}
 */
function deployAction({ stack, title }, request, first, back) {
  let response = first, refusal = "", current = /** @type {Promise<StackFormResponse> | null} */ (Promise.resolve(first));
  return {
    title,
    confirmLabel: "Deploy",
    isWide: true,
    back,
    values: { isAtomic: true },
    form: ({ isAtomic }, update) => html`
      <${FileDifferences} before=${response.FilesBefore} after=${response.Files} />
      <${Notes} response=${response} />
      <${PatchButtons} stack=${stack} response=${response} />
      <${Checkbox} checked=${isAtomic} onValue=${() => update({ isAtomic: !isAtomic })}>Roll everything back if a service fails<//>`,
    // The reason appears in place of the plan, because the dialog's error is that of the failed attempt.
    plan: async () => {
      try {
        response = await (current ??= requestEdit(stack, request));
        refusal = errorsOf(response) ?? "";
      } catch (error) {
        refusal = messageOf(error);
      }
      return refusal ? html`<${Message} text=${capitalize(refusal)} />` : html`<${PlanView} plan=${response.Plan} />`;
    },
    isComplete: () => refusal === "",
    command: ({ isAtomic }) => `# With these lines in the file:\n${command(
      "stack", "deploy", ...first.Files.flatMap(({ Name: name }) => ["-c", name === "standard input" ? "-" : name]),
      "--resolve-image", request.KeepImageTags ? "never" : "changed",
      Boolean(first.Plan?.Kept.some((kept) => kept.Kind === "build")) && "--no-build", isAtomic && "--atomic", stack)}`,
    run: async ({ isAtomic }, showProgress) => {
      current = null;
      const { Variables, KeepImageTags } = request;
      const output = await apply(stack, {
        Change: { Kind: "deploy", Files: response.Files, Variables, KeepImageTags, StoreVariables: Object.keys(Variables).length > 0, Prune: false },
        Fingerprint: response.Plan?.Fingerprint,
        Atomic: isAtomic,
      }, showProgress);
      return html`${success(`The stack ${stack} is deployed.`, output)}<${Notes} response=${response} /><${PatchButtons} stack=${stack} response=${response} />`;
    },
  };
}

/**
 * Returns the properties that connect an input to one of a form's values.
 * @template Values
 * @param {Values} values
 * @param {(changes: Partial<Values>) => void} update
 * @returns {(key: keyof Values) => { value: unknown, onValue: (value: string) => void }}
 */
export const binder = (values, update) => (key) => ({ value: values[key], onValue: (value) => update(/** @type {Partial<Values>} */ ({ [key]: value })) });
