// Role grants as text, as arguments of commands, and as a form.

import { Field, valueOf } from "../../components/form.js";
import { StackLink } from "../../components/links.js";
import { cluster } from "../../lib/cluster.js";
import { capitalize, compareNames } from "../../lib/format.js";
import { html } from "../../lib/html.js";

/** @import { Column } from "../../components/table.js" */
/** @import { AccessRole, RoleGrant } from "../../api-types.js" */
/** @typedef {{ role: AccessRole, scope: string, stack: string, label: string, exec: boolean }} GrantValues */

/** @type {Record<string, string>} */
const ROLES = {
  viewer: "Sees objects and logs, but not the values of variables and configs.",
  deployer: "Deploys and removes services, secrets, configs and networks, without access to hosts.",
  operator: "Deploys, and also updates and removes nodes.",
  admin: "Does everything, like root on all nodes.",
};

/** @type {GrantValues} */
export const INITIAL_GRANT = { role: "viewer", scope: "cluster", stack: "", label: "", exec: false };

/**
 * Describes a grant, such as `deployer of shop, with exec`.
 * @param {RoleGrant} grant
 */
export const grantText = ({ Role, Stack, Label, Exec }) => `${Role}${Stack ? ` of ${Stack}` : ""}${Label ? ` of ${Label}` : ""}${Exec ? ", with exec" : ""}`;

/**
 * Returns the arguments of `swarm grant` and `swarm revoke` that follow the name.
 * @param {RoleGrant} grant
 */
export const grantArguments = ({ Role, Stack, Label, Exec }) =>
  [Role, ...(Stack == null ? [] : ["--stack", Stack]), ...(Label == null ? [] : ["--label", Label]), Exec && "--exec"];

/** @type {Column<RoleGrant>[]} */
export const GRANT_COLUMNS = [
  { label: "Role", cell: ({ Role }) => html`<strong>${Role}</strong>` },
  {
    label: "Scope",
    cell: ({ Stack, Label }) => html`
      <div class="grant-scope">${Stack ? html`stack <${StackLink} name=${Stack} />` : Label ? html`label <code>${Label}</code>` : "whole cluster"}</div>`,
  },
  { label: "Allows", cell: ({ Role, Exec }) => html`<span class="muted">${ROLES[Role]}${Exec && " Opens terminals in containers."}</span>` },
];

/** @param {string} role */
const canBeScoped = (role) => role === "viewer" || role === "deployer";
/** @param {string} role */
const canAddExec = (role) => role === "deployer" || role === "operator";

/**
 * @param {GrantValues} values
 * @returns {RoleGrant}
 */
export const grantOf = ({ role, scope, stack, label, exec }) => ({
  Role: role,
  ...(canBeScoped(role) && scope === "stack" && { Stack: stack }),
  ...(canBeScoped(role) && scope === "label" && { Label: label }),
  ...(canAddExec(role) && exec && { Exec: true }),
});

/** @param {{ values: GrantValues, update: (changes: Partial<GrantValues>) => void }} props */
export function GrantFields({ values: { role, scope, stack, label, exec }, update }) {
  const stacks = [...new Set([...cluster.value.services.values()].flatMap(({ Stack }) => Stack ?? []))].sort(compareNames);
  /** @type {(field: keyof GrantValues) => (event: Event) => void} */
  const set = (field) => (event) => update({ [field]: valueOf(event) });
  return html`
    <${Field} label="Role" hint=${ROLES[role]}>
      <select value=${role} onChange=${set("role")}>${Object.keys(ROLES).map((each) => html`<option value=${each}>${capitalize(each)}</option>`)}</select>
    <//>
    ${canBeScoped(role) && html`
      <${Field} label="Scope">
        <select value=${scope} onChange=${set("scope")}>
          <option value="cluster">The whole cluster</option><option value="stack">One stack</option><option value="label">Objects with a label</option>
        </select>
      <//>
      ${scope === "stack" && html`
        <${Field} label="Stack" hint="The stack need not exist yet."><input required list="known-stacks" value=${stack} onInput=${set("stack")} /><//>
        <datalist id="known-stacks">${stacks.map((name) => html`<option value=${name} />`)}</datalist>`}
      ${scope === "label" && html`<${Field} label="Label"><input required placeholder="team=shop" value=${label} onInput=${set("label")} /><//>`}`}
    ${canAddExec(role) && html`
      <label class="checkbox"><input type="checkbox" checked=${exec} onChange=${() => update({ exec: !exec })} />May open terminals in containers</label>`}`;
}
