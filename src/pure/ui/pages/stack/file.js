// The tab with a stack's files: an editor, or the read-only files of a stack that follows git.

import { Card, EmptyState, Loaded, Notice } from "../../components/layout.js";
import { Badge } from "../../components/status.js";
import { html, useRef } from "../../lib/html.js";
import { mayDeployStack } from "../../lib/session.js";
import { deployAddress } from "./deploy-summary.js";
import { FileDifferences, useDeployFiles } from "./deploy.js";
import { useDraft } from "./draft.js";
import { StackEditor } from "./editor.js";
import { GitCard } from "./git.js";
import { FileTextArea } from "./text-area.js";

/** @import { ApiGitSource, DeployFile, DeploySummary, StackHistoryResponse } from "../../api-types.js" */

/** @type {DeployFile[]} */
export const EMPTY_FILES = [{ Name: "compose.yml", Text: "" }];

/** @param {{ stack: string, deploys: DeploySummary[], base: number | null, stored: DeployFile[] }} props */
function EditableFiles({ stack, deploys, base, stored }) {
  const [draft, setDraft] = useDraft(stack);
  const edited = draft && JSON.stringify(draft.files) !== JSON.stringify(stored) ? draft : null, files = edited?.files ?? stored;
  const drift = deploys.filter((deploy) => deploy.Source.Kind === "external" && deploy.Number > (base ?? Infinity)).at(-1);
  const title = html`<span class="row">${files.length === 1 ? files[0]?.Name : "Files"}${edited && html`<${Badge}>draft<//>`}</span>`;
  return html`
    ${base === null && html`
      <${Notice} title="This stack has no stored file">
        It was deployed with <code>docker stack deploy</code>, or its file is too large or too old to be kept. Paste the file to see its plan.
      <//>`}
    ${drift && html`
      <${Notice} title="The services were changed outside this file">
        Deploying the file may undo <a href=${deployAddress(stack, drift.Number)}>that change</a>. The plan shows it first.
      <//>`}
    ${edited && base !== null && edited.base !== base && html`
      <${Notice} tone="warning" title=${`Deploy #${base} has replaced the file since you began this draft`}>
        <p>Your draft differs from the deployed file in these lines:</p>
        <${FileDifferences} before=${stored} after=${files} />
      <//>`}
    <${StackEditor} stack=${stack} files=${files} title=${title} onDeployed=${() => setDraft(null)}
      onEdit=${(/** @type {DeployFile[]} */ next) => setDraft({ files: next, base: edited ? edited.base : base })}
      actions=${edited && html`<button type="button" onClick=${() => setDraft(null)}>Discard draft</button>`} />`;
}

/** @param {{ stack: string, history: StackHistoryResponse, source?: ApiGitSource }} props */
export function FileTab({ stack, history, source }) {
  const mayDeploy = mayDeployStack(stack), { Deploys: deploys } = history;
  // While no deploy has taken effect, the files of the latest attempt are the ones to correct.
  const attempt = deploys.every((deploy) => deploy.HasFiles && (deploy.IsApplying || deploy.Outcome === "rolled-back")) ? deploys.at(-1) : undefined;
  const number = history.FilesOf ?? attempt?.Number ?? null, files = useDeployFiles(stack, mayDeploy ? number : null);
  // The last files stay while those of a new deploy are read, so that the editor keeps its focus and its variables.
  const shown = useRef(/** @type {{ base: number | null, stored: DeployFile[] } | undefined} */ (undefined));
  if (number === null || files.data) shown.current = { base: number, stored: files.data?.Files ?? EMPTY_FILES };
  if (!mayDeploy) {
    return html`<${Card}><${EmptyState} icon="secret" title="Only deployers of this stack see its files">The files hold values that viewers may not see.<//><//>`;
  }
  /** @param {{ base: number | null, stored: DeployFile[] }} data */
  const content = ({ base, stored }) => (!source ? html`<${EditableFiles} stack=${stack} deploys=${deploys} base=${base} stored=${stored} />` : html`
    <${GitCard} source=${source} />
    ${base !== null && stored.map((file) => html`
      <${Card} key=${file.Name} title=${file.Name} actions=${html`<span class="muted">Read-only: push a commit to change it.</span>`}><${FileTextArea} file=${file} /><//>`)}`);
  return html`<${Loaded} resource=${{ data: shown.current, error: files.error }}>${content}<//>`;
}
