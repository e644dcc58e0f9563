// The editor of a stack's files. Errors appear at their lines, and a plan without errors opens the dialog that deploys it.

import { ActionButton, openAction } from "../../components/action.js";
import { FilterCheckbox } from "../../components/form.js";
import { Card, Notice } from "../../components/layout.js";
import { Message } from "../../components/text.js";
import { messageOf } from "../../lib/api.js";
import { useConnection } from "../../lib/cluster.js";
import { html, useState } from "../../lib/html.js";
import { useQueryParameter } from "../../lib/router.js";
import { MissingValueButtons } from "../secrets-and-configs/set-value.js";
import { deployAction, requestPlan } from "./actions.js";
import { KeptInputs, hasChanges, storesVariables } from "./plan.js";
import { FileTextArea, selectLine } from "./text-area.js";
import { pasteEnvAction } from "./variable-actions.js";
import { Variables } from "./variables.js";

/** @import { Children } from "../../types.js" */
/** @import { DeployFile, StackFileMessage, StackPlanResponse } from "../../api-types.js" */
/** @import { FileChange } from "./types.js" */
/** @import { VariableValues } from "./variables.js" */

const MAX_SHOWN_ERRORS = 20;
const KEEP_TAGS = "keep-tags";

/** @param {{ errors: StackFileMessage[], namesFiles: boolean, remedies: Children }} props */
const Errors = ({ errors, namesFiles, remedies }) => html`
  <${Notice} tone="bad" title="This cannot be deployed yet" actions=${remedies}>
    <ul class="file-errors">
      ${errors.slice(0, MAX_SHOWN_ERRORS).map(({ Text: text, File: file, Line: line }) => html`
        <li>
          ${file && line && html`<button type="button" onClick=${() => selectLine(file, line)}>${namesFiles ? `${file}:${line}` : `Line ${line}`}</button>`}
          <${Message} text=${text} />
        </li>`)}
      ${errors.length > MAX_SHOWN_ERRORS && html`<li>and ${errors.length - MAX_SHOWN_ERRORS} more</li>`}
    </ul>
  <//>`;

/**
 * @param {object} props
 * @param {string} props.stack
 * @param {DeployFile[]} props.files
 * @param {(files: DeployFile[]) => void} props.onEdit
 * @param {() => void} props.onDeployed
 * @param {Children} props.title
 * @param {Children} [props.actions] Buttons beside the one that plans.
 * @param {Children} [props.children] Fields above the files.
 */
export function StackEditor({ stack, files, onEdit, onDeployed, title, actions, children }) {
  const { isStale } = useConnection(), [keepsTags] = useQueryParameter(KEEP_TAGS);
  const [variables, setVariables] = useState(/** @type {VariableValues} */ ({}));
  const [result, setResult] = useState(/** @type {{ plan?: StackPlanResponse, errors: StackFileMessage[], isUpToDate?: boolean }} */ ({ errors: [] }));
  const [isPlanning, setPlanning] = useState(false);

  /** @param {boolean} prunes */
  const planChange = async (prunes) => {
    if (isPlanning) return;
    setPlanning(true);
    try {
      /** @type {FileChange} */
      const change = { Kind: "deploy", Files: files, Variables: variables, StoreVariables: true, Prune: prunes, KeepImageTags: keepsTags !== "" };
      const plan = await requestPlan(stack, change);
      const isValid = plan.Errors.length === 0, isUpToDate = isValid && !hasChanges(plan) && !plan.StoresFiles && !storesVariables(plan);
      setResult({ plan, errors: plan.Errors, isUpToDate });
      if (isValid && !isUpToDate) openAction(deployAction(stack, change, plan, () => { setVariables({}); setResult({ errors: [] }); onDeployed(); }));
    } catch (error) {
      setResult({ errors: [{ Text: messageOf(error), File: null, Line: null }] });
    }
    setPlanning(false);
  };
  /** @param {Event} [event] */
  const submit = (event) => {
    event?.preventDefault();
    return planChange(false);
  };
  /** @type {(file: DeployFile, text: string) => void} */
  const edit = (file, text) => {
    setResult({ ...result, isUpToDate: false });
    onEdit(files.map((other) => (other === file ? { ...file, Text: text } : other)));
  };
  const needsVariables = result.plan?.Variables.some(({ Source }) => Source === "missing") || result.plan?.LacksEnvFile;
  const remedies = result.plan && html`
    ${needsVariables && html`<${ActionButton} action=${() => pasteEnvAction(stack, { deploys: false, onDone: submit })}>Paste .env<//>`}
    ${result.plan.Orphans.length > 0 && html`
      <button type="button" aria-haspopup="dialog" onClick=${() => planChange(true)}>Plan without ${result.plan.Orphans.join(", ")}</button>`}
    <${MissingValueButtons} stack=${stack} plan=${result.plan} onDone=${submit} />`;
  const buttons = html`
    ${actions}
    <button class="primary" aria-haspopup="dialog" disabled=${isStale || files.every((file) => file.Text.trim() === "")}>${isPlanning ? "Planning…" : "Plan"}</button>`;
  return html`
    <form class="stacked stack-editor" onSubmit=${submit}>
      <div class="stacked" role="status">
        ${result.errors.length > 0 && html`<${Errors} errors=${result.errors} namesFiles=${files.length > 1} remedies=${remedies} />`}
        ${result.isUpToDate && result.plan && html`
          <${Notice} tone="good" title="No changes: the stack runs as this file describes it"><${KeptInputs} plan=${result.plan} /><//>`}
      </div>
      ${result.plan && result.plan.Variables.length > 0 && html`<${Variables} variables=${result.plan.Variables} values=${variables} onChange=${setVariables} />`}
      <${Card} title=${title} actions=${buttons}>
        ${children}
        ${files.map((file) => html`
          ${files.length > 1 && html`<h3 class="mono">${file.Name}</h3>`}
          <${FileTextArea} key=${file.Name} file=${file} onInput=${(/** @type {string} */ text) => edit(file, text)}
            errors=${result.errors} />`)}
        <${FilterCheckbox} label="Use new image tags as written, without asking a registry" parameter=${KEEP_TAGS} />
      <//>
    </form>`;
}
