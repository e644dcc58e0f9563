// The page that creates a stack from a pasted file.

import { Field, valueOf } from "../../components/form.js";
import { Card, EmptyState, Notice, Page } from "../../components/layout.js";
import { useCluster } from "../../lib/cluster.js";
import { html } from "../../lib/html.js";
import { href, navigate, useQueryParameter } from "../../lib/router.js";
import { account, may, mayDeployAnyStack } from "../../lib/session.js";
import { useDraft } from "./draft.js";
import { StackEditor } from "./editor.js";
import { EMPTY_FILES } from "./file.js";

/** @import { DeployFile } from "../../api-types.js" */

export default function NewStackPage() {
  const [name, setName] = useQueryParameter("name"), [draft, setDraft] = useDraft("");
  const exists = [...useCluster().services.values()].some((service) => service.Stack === name);
  const onDeployed = () => {
    setDraft(null);
    navigate(href(["stacks", name]));
  };
  const hint = may("deploy-all") ? "The names of its services begin with it, as in shop_web." : `You may deploy: ${account.value?.DeployableStacks?.join(", ")}.`;
  return html`
    <${Page} title="New stack" parents=${[["Stacks", "#/stacks"]]}>
      ${!mayDeployAnyStack() ? html`<${Card}><${EmptyState} icon="stack" title="Your account may not deploy stacks">An admin can grant you the role deployer.<//><//>` : html`
        <${StackEditor} stack=${name} files=${draft?.files ?? EMPTY_FILES} title="Paste a Compose file or Kubernetes manifests" onDeployed=${onDeployed}
          onEdit=${(/** @type {DeployFile[]} */ files) => setDraft({ files, base: null })}>
          <${Field} label="Name" hint=${hint}>
            <input class="stack-name" required value=${name} autocomplete="off" autocapitalize="off" spellcheck=${false}
              onInput=${(/** @type {Event} */ event) => setName(valueOf(event).trim())} />
          <//>
          ${exists && html`
            <${Notice} tone="warning" title=${`The stack ${name} exists`}>This file would replace <a href=${href(["stacks", name, "file"])}>its file</a>.<//>`}
        <//>
        <p class="muted">A file with <code>build</code> or relative paths needs its folder: run <code>swarm stack deploy</code> there.</p>`}
    <//>`;
}
