// The git repository that a stack follows, and the actions on it.

import { ActionButton } from "../../components/action.js";
import { Card, Facts, Notice } from "../../components/layout.js";
import { Badge } from "../../components/status.js";
import { CodeBlock, Message } from "../../components/text.js";
import { apiPath, change } from "../../lib/api.js";
import { command } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { mayDeployStack } from "../../lib/session.js";

/** @import { Action } from "../../components/action.js" */
/** @import { ApiGitSource } from "../../api-types.js" */

const ACTIONS = {
  check: { label: "Check now", effect: "The leader looks for a new commit at once, and deploys it.", done: "is being checked" },
  pause: { label: "Pause", effect: "New commits are not deployed until you resume. The services keep running.", done: "is paused" },
  resume: { label: "Resume", effect: "The branch's commit is deployed at once, and new commits from now on.", done: "is followed again" },
};

/** @param {ApiGitSource} source */
const problemOf = (source) => source.Denial ?? source.Status.FetchError ?? source.Status.Finished?.Error;

/**
 * @param {string} stack
 * @param {keyof typeof ACTIONS} name
 * @returns {Action<{}>}
 */
const gitAction = (stack, name) => ({
  title: `${ACTIONS[name].label}: the repository of ${stack}`,
  confirmLabel: ACTIONS[name].label,
  form: () => html`<p>${ACTIONS[name].effect}</p>`,
  command: () => command("stack", "git", name, stack),
  run: async () => {
    await change("POST", apiPath`/x/v1/git-sources/${stack}/${name}`, name === "pause" ? { Reason: "user" } : undefined);
    return `The repository of ${stack} ${ACTIONS[name].done}.`;
  },
});

/** @param {{ source: ApiGitSource }} props */
export function GitState({ source }) {
  const tone = source.Status.Paused ? "idle" : source.Status.Running ? "busy" : problemOf(source) ? "bad" : "good";
  return html`<${Badge} tone=${tone}>${source.State}<//>`;
}

/** @param {{ source: ApiGitSource }} props */
export function GitCard({ source }) {
  const { Stack: stack, Spec: spec, Status: status } = source, problem = problemOf(source);
  /** @type {(keyof typeof ACTIONS)[]} */
  const names = !mayDeployStack(stack) ? [] : status.Paused ? ["resume"] : ["check", "pause"];
  const actions = names.map((name) => html`<${ActionButton} key=${name} action=${() => gitAction(stack, name)}>${ACTIONS[name].label}<//>`);
  return html`
    <${Card} title="Git repository" actions=${actions}>
      ${problem && html`<${Notice} tone="bad"><${Message} text=${problem} /><//>`}
      <${Facts} items=${[["State", html`<${GitState} source=${source} />`], ["Repository", spec.Url], ["Branch", spec.Branch ?? "the default branch"]]} />
      ${status.Finished?.Output && html`
        <details>
          <summary>Output of commit ${status.Finished.Commit.slice(0, 8)}</summary>
          <${CodeBlock} label="Output of the last deploy">${status.Finished.Output}<//>
        </details>`}
    <//>`;
}
