// What an admin allows a stack's deployers and commits to use.

import { ActionButton } from "../../components/action.js";
import { Checkbox, Field, valueOf } from "../../components/form.js";
import { Card, Facts, Loaded } from "../../components/layout.js";
import { apiPath, change } from "../../lib/api.js";
import { command } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useResource } from "../../lib/resource.js";
import { denial, mayDeployStack } from "../../lib/session.js";

/** @import { Action } from "../../components/action.js" */
/** @import { Resource } from "../../lib/resource.js" */
/** @import { Children } from "../../types.js" */
/** @import { StackLimits } from "../../api-types.js" */

/** @typedef {"Domains" | "BackupLocations" | "GitRepositories" | "BackupLabels"} ListKey */
/** @typedef {Partial<Record<ListKey, string[]>>} WantedLimits Entries that the form adds to the stack's lists. */
/** @typedef {{ texts: Record<string, string>, hasBuildKit: boolean }} LimitValues */

export const BUILDKIT_RISK = "BuildKit has no memory or CPU limit, and can reach the build node's network, images and build cache.";

/** @type {{ key: ListKey, flag: string, label: string, empty: string, example: string, hint: string }[]} */
const LISTS = [
  {
    key: "Domains", flag: "--domain", label: "Domains", empty: "any that no other stack uses", example: "shop.example.com",
    hint: "Routes must be in these domains or their subdomains. Empty sets no limit.",
  },
  {
    key: "BackupLocations", flag: "--backup-location", label: "Backup locations", empty: "none", example: "/mnt/backup",
    hint: "Directories of the nodes, or s3://BUCKET/PREFIX.",
  },
  {
    key: "GitRepositories", flag: "--git-repository", label: "Git repositories", empty: "none", example: "https://git.example.com/team",
    hint: "Deployers may follow these, and all repositories below them.",
  },
  {
    key: "BackupLabels", flag: "--backup-label", label: "Backup labels", empty: "none", example: "swarm.backup.pre=sync",
    hint: "Labels that otherwise need an admin, each with its exact value.",
  },
];

/**
 * Reads the limits of a stack, if the account may deploy it.
 * @param {string} stack
 * @returns {Resource<StackLimits>}
 */
export const useLimits = (stack) => useResource(stack && mayDeployStack(stack) ? apiPath`/x/v1/stacks/${stack}/limits` : null);

/** Stands for a line break within an entry, such as in the script of a backup label. */
const LINE_BREAK = "↵";
/** @param {string[]} entries */
const toLines = (entries) => [...new Set(entries)].map((entry) => entry.replaceAll("\n", LINE_BREAK)).join("\n");
const toEntries = (text = "") => text.split("\n").map((line) => line.trim().replaceAll(LINE_BREAK, "\n")).filter(Boolean);

/**
 * Only what the form changes is sent, so that another admin's change of the other limits stays.
 * @param {StackLimits} limits
 * @param {WantedLimits} wanted
 * @returns {Action<LimitValues>}
 */
function limitsAction(limits, wanted) {
  const stack = limits.Name;
  /** @param {LimitValues} values */
  const changesOf = ({ texts, hasBuildKit }) => ({
    lists: LISTS.filter(({ key }) => texts[key] !== toLines(limits[key] ?? [])).map((list) => ({ ...list, entries: toEntries(texts[list.key]) })),
    buildKit: hasBuildKit === Boolean(limits.BuildKit) ? undefined : hasBuildKit,
  });
  return {
    title: `Limits of ${stack}`,
    confirmLabel: "Save",
    values: {
      texts: Object.fromEntries(LISTS.map(({ key }) => [key, toLines([...limits[key] ?? [], ...wanted[key] ?? []])])),
      hasBuildKit: Boolean(limits.BuildKit),
    },
    form: ({ texts, hasBuildKit }, update) => html`
      <p class="muted">What the stack's deployers and commits may use, one entry per line.</p>
      ${LISTS.map(({ key, label, example, hint }) => html`
        <${Field} label=${label} hint=${hint}>
          <textarea rows="2" placeholder=${example} spellcheck=${false} autocapitalize="off" value=${texts[key]}
            onInput=${(/** @type {Event} */ event) => update({ texts: { ...texts, [key]: valueOf(event) } })} />
        <//>`)}
      <${Checkbox} checked=${hasBuildKit} onValue=${() => update({ hasBuildKit: !hasBuildKit })}>Build commits with BuildKit<//>
      ${hasBuildKit && html`<small class="muted">${BUILDKIT_RISK}</small>`}`,
    command: (values) => {
      const { lists, buildKit } = changesOf(values);
      const flags = lists.flatMap(({ flag, entries }) => (entries.length > 0 ? entries : ["none"]).flatMap((entry) => [flag, entry]));
      return command("stack", "limit", stack, ...flags, buildKit !== undefined && `--buildkit=${buildKit}`);
    },
    run: async (values) => {
      const { lists, buildKit } = changesOf(values);
      if (lists.length === 0 && buildKit === undefined) return "Nothing was changed.";
      await change("POST", apiPath`/x/v1/stacks/${stack}/limits`, { ...Object.fromEntries(lists.map((list) => [list.key, list.entries])), BuildKit: buildKit });
      return `The limits of ${stack} are saved.`;
    },
  };
}

/** @param {{ stack: string, wanted?: WantedLimits, children?: Children }} props */
export function LimitsButton({ stack, wanted = {}, children }) {
  const { data: limits, error } = useLimits(stack);
  const reason = denial("administer") ?? (limits ? null : error?.message ?? "The limits are being read.");
  return html`<${ActionButton} disabledReason=${reason} action=${() => limits && limitsAction(limits, wanted)}>${children}<//>`;
}

/** @param {{ stack: string }} props */
export function LimitsCard({ stack }) {
  const resource = useLimits(stack);
  /** @param {StackLimits} limits */
  const facts = (limits) => html`
    <p class="muted">What the stack's deployers and commits may use.</p>
    <${Facts} items=${[
      ...LISTS.map(({ key, label, empty }) => [label, limits[key]?.map((entry) => html`<div class="mono">${entry}</div>`) ?? empty]),
      ["Builder", limits.BuildKit ? "BuildKit" : "classic"],
    ]} />`;
  return html`
    <${Card} title="Limits" actions=${html`<${LimitsButton} stack=${stack}>Change limits<//>`}>
      ${mayDeployStack(stack) ? html`<${Loaded} resource=${resource}>${facts}<//>` : html`<p class="muted">The stack's deployers see its limits here.</p>`}
    <//>`;
}
