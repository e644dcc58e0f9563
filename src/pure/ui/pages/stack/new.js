// The page that creates a stack from a pasted file or from a git repository.

import { ActionButton, openAction } from "../../components/action.js";
import { Field, FilterSegments, TextInput } from "../../components/form.js";
import { Card, EmptyState, Notice, Page } from "../../components/layout.js";
import { apiPath } from "../../lib/api.js";
import { useCluster, useConnection } from "../../lib/cluster.js";
import { html, useState } from "../../lib/html.js";
import { useResource } from "../../lib/resource.js";
import { href, navigate, useQueryParameter } from "../../lib/router.js";
import { account, may, mayDeployAnyStack, stackDenial } from "../../lib/session.js";
import { useDraft } from "./draft.js";
import { StackEditor } from "./editor.js";
import { EMPTY_FILES } from "./file.js";
import { createFromRepositoryAction } from "./git/follow.js";
import { RepositoryFields, repositoryValues } from "./git/repository-form.js";
import { pasteEnvAction } from "./variable-actions.js";

/** @import { DeployFile, StoredVariable } from "../../api-types.js" */

function NameField() {
  const [name, setName] = useQueryParameter("name");
  const exists = [...useCluster().services.values()].some((service) => service.Stack === name);
  const hint = may("deploy-all") ? "The names of its services begin with it, as in shop_web." : `You may deploy: ${account.value?.DeployableStacks?.join(", ")}.`;
  return html`
    <${Field} label="Name" hint=${hint}>
      <${TextInput} class="stack-name" required value=${name} onValue=${(/** @type {string} */ text) => setName(text.trim())} />
    <//>
    ${exists && html`
      <${Notice} tone="warning" title=${`The stack ${name} exists`}>This would replace <a href=${href(["stacks", name, "file"])}>its file</a>.<//>`}`;
}

/** @param {{ name: string }} props */
function FromFile({ name }) {
  const [draft, setDraft] = useDraft("");
  const onDeployed = () => {
    setDraft(null);
    navigate(href(["stacks", name]));
  };
  return html`
    <${StackEditor} stack=${name} files=${draft?.files ?? EMPTY_FILES} title="Paste a Compose file or Kubernetes manifests" onDeployed=${onDeployed}
      onEdit=${(/** @type {DeployFile[]} */ files) => setDraft({ files, base: null })}>
      <${NameField} />
    <//>
    <p class="muted">
      A file with <code>build</code> or relative paths needs its folder: <a href=${href(["new-stack"], { name, from: "git" })}>deploy its repository</a>.
    </p>`;
}

/** @param {{ name: string }} props */
function FromRepository({ name }) {
  const [values, setValues] = useState(repositoryValues()), { isStale } = useConnection();
  const reason = name ? stackDenial(name) : "Enter the stack's name first.";
  /** @type {StoredVariable[]} */
  const variables = useResource(reason ? null : apiPath`/x/v1/stacks/${name}/variables`).data?.Variables ?? [];
  /** @param {Event} event */
  const submit = (event) => {
    event.preventDefault();
    openAction(createFromRepositoryAction(name, values));
  };
  return html`
    <form class="new-from-repository" onSubmit=${submit}>
      <${Card} title="Build and deploy each commit of a branch">
        <${NameField} />
        <${RepositoryFields} stack=${name} values=${values} update=${(/** @type {object} */ changes) => setValues((old) => ({ ...old, ...changes }))} />
        <p class="muted message">${variables.length > 0 ? `Stored variables: ${variables.map((it) => it.Name).join(", ")}`
          : "If the commit lacks variables, secrets or permissions, the next page asks for them."}</p>
        <div class="row">
          <button class="primary" aria-haspopup="dialog" disabled=${isStale}>Deploy</button>
          <${ActionButton} disabledReason=${reason} action=${() => pasteEnvAction(name, { deploys: false })}>Paste .env<//>
        </div>
      <//>
    </form>`;
}

export default function NewStackPage() {
  const [name] = useQueryParameter("name"), [from] = useQueryParameter("from");
  return html`
    <${Page} title="New stack" parents=${[["Stacks", "#/stacks"]]}>
      ${!mayDeployAnyStack() ? html`<${Card}><${EmptyState} icon="stack" title="Your account may not deploy stacks">An admin can grant you the role deployer.<//><//>` : html`
        <div><${FilterSegments} label="Source" parameter="from" options=${[["", "Pasted file"], ["git", "Git repository"]]} /></div>
        <${from === "git" ? FromRepository : FromFile} name=${name} />`}
    <//>`;
}
