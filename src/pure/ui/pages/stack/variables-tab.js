// The tab with a stack's variables and secrets.

import { ActionButton } from "../../components/action.js";
import { Checkbox } from "../../components/form.js";
import { Card, EmptyState, Loaded, Notice } from "../../components/layout.js";
import { Badge } from "../../components/status.js";
import { Table } from "../../components/table.js";
import { apiPath } from "../../lib/api.js";
import { compareNames } from "../../lib/format.js";
import { html, useEffect, useState } from "../../lib/html.js";
import { useResource } from "../../lib/resource.js";
import { href } from "../../lib/router.js";
import { stackDenial } from "../../lib/session.js";
import { ConsumerSummary } from "../secrets-and-configs/list.js";
import { setValueAction } from "../secrets-and-configs/set-value.js";
import { requestPlan } from "./actions.js";
import { deployVariablesAction, pasteEnvAction, removeVariableAction, setVariableAction, variablesChange } from "./variable-actions.js";

/** @import { Column } from "../../components/table.js" */
/** @import { Service, Tone } from "../../types.js" */
/** @import { DeploySummary, SecretOrConfigSummary, StackPlanResponse, StackVariable, StoredVariable } from "../../api-types.js" */

/** @type {Partial<Record<StackVariable["Source"], [label: string, tone?: Tone]>>} */
const SOURCES = { deployed: ["not stored"], unset: ["not set"], request: ["removed"], missing: ["needs a value", "warning"] };

/**
 * Returns the plan of deploying the stack again, which has the variables of its file. Without it, the tab lists the stored ones.
 * @param {string} stack
 * @param {string | null} state The plan is made again when this changes; `null` makes none.
 */
function useRedeployPlan(stack, state) {
  const [plan, setPlan] = useState(/** @type {StackPlanResponse | null} */ (null));
  useEffect(() => {
    let isCurrent = true;
    if (state) requestPlan(stack, variablesChange({ KeepImageTags: true })).catch(() => null).then((next) => { if (isCurrent) setPlan(next); });
    return () => { isCurrent = false; };
  }, [stack, state]);
  return plan;
}

/** @param {{ stack: string, stored: StoredVariable[], used: StackVariable[] }} props */
function VariablesCard({ stack, stored, used }) {
  const [showsValues, setShowsValues] = useState(false), denial = stackDenial(stack);
  const others = used.filter((variable) => variable.Source !== "stored" && stored.every(({ Name }) => Name !== variable.Name));
  const rows = [...stored.map((variable) => ({ ...variable, Source: "stored" })), ...others].sort((a, b) => compareNames(a.Name, b.Name));
  /** @type {Column<StackVariable>[]} */
  const columns = [
    {
      label: "Name",
      cell: ({ Name: name, Source: source }) => html`
        <div class="row long-name"><code>${name}</code>${SOURCES[source] && html`<${Badge} tone=${SOURCES[source][1]}>${SOURCES[source][0]}<//>`}</div>`,
    },
    {
      label: "Value", isSecondary: !showsValues,
      cell: ({ Value: value, Source: source }) => (showsValues && value !== null ? html`<code class="variable-value">${value}</code>`
        : ["stored", "deployed"].includes(source) && html`<span class="muted" role="img" aria-label="hidden">••••••••</span>`),
    },
    {
      label: "Actions", hidesLabel: true,
      cell: ({ Name: name, Value: value, Source: source }) => html`
        <div class="row value-actions">
          ${source === "stored" && html`
            <${ActionButton} kind="quiet" label=${`Remove ${name}`} disabledReason=${denial} action=${() => removeVariableAction(stack, name)}>Remove<//>`}
          <${ActionButton} label=${`Edit ${name}`} disabledReason=${denial} action=${() => setVariableAction(stack, { name, value: value ?? "" })}>Edit<//>
        </div>`,
    },
  ];
  const actions = html`
    ${!denial && rows.length > 0 && html`<${Checkbox} checked=${showsValues} onValue=${setShowsValues}>Show values<//>`}
    <${ActionButton} disabledReason=${denial} action=${() => pasteEnvAction(stack)}>Paste .env<//>
    <${ActionButton} kind="primary" disabledReason=${denial} action=${() => setVariableAction(stack)}>Add variable<//>`;
  const empty = html`
    <${EmptyState} icon="config" title="No variables yet">
      Every deploy reads them, for <code>${"${NAME}"}</code> in the stack's file and for <code>env_file: .env</code>.
    <//>`;
  return html`
    <${Card} title="Variables" actions=${actions}>
      <${Table} label="Variables" columns=${columns} rows=${rows} empty=${empty} rowKey=${(/** @type {StackVariable} */ row) => row.Name} />
    <//>`;
}

/** @param {{ stack: string, services: Service[], secrets: SecretOrConfigSummary[] }} props */
function SecretsCard({ stack, services, secrets }) {
  const denial = stackDenial(stack);
  // Old versions, which only a rollback needs, are left out.
  const rows = secrets.filter(({ Stack: owner, Consumers: consumers }) => (owner === stack
    ? consumers.length === 0 || consumers.some((consumer) => consumer.Current)
    : consumers.some((consumer) => consumer.Kind === "service" && services.some(({ Name }) => Name === consumer.Name))));
  /** @type {Column<SecretOrConfigSummary>[]} */
  const columns = [
    {
      label: "Name",
      cell: ({ Name: name, Stack: owner }) => html`
        <div class="row long-name"><a href=${href(["secrets", name])}>${name}</a>${owner !== stack && html`<${Badge}>from outside the stack<//>`}</div>`,
    },
    { label: "Used by", isSecondary: true, cell: (row) => html`<${ConsumerSummary} object=${row} />` },
    {
      label: "Actions", hidesLabel: true,
      cell: ({ Name: name, Stack: owner }) => {
        const replaces = owner === stack, verb = replaces ? "Replace" : "Override";
        const action = () => setValueAction("secret", replaces ? { name, replaces } : { name, stack });
        return html`<div class="row value-actions"><${ActionButton} label=${`${verb} ${name}`} disabledReason=${denial} action=${action}>${verb}<//></div>`;
      },
    },
  ];
  const empty = html`<${EmptyState} icon="secret" title="No secrets yet">Keep passwords and keys here. Their values are never shown.<//>`;
  return html`
    <${Card} title="Secrets" actions=${html`<${ActionButton} disabledReason=${denial} action=${() => setValueAction("secret", { stack })}>Add secret<//>`}>
      <${Table} label="Secrets" columns=${columns} rows=${rows} empty=${empty} rowKey=${(/** @type {SecretOrConfigSummary} */ row) => row.ID} />
    <//>`;
}

/** @param {{ stack: string, services: Service[], latest?: DeploySummary }} props */
export function VariablesTab({ stack, services, latest }) {
  const variables = useResource(apiPath`/x/v1/stacks/${stack}/variables`), secrets = useResource("/x/v1/secrets");
  const isSettled = variables.data && !stackDenial(stack) && !latest?.IsApplying;
  const plan = useRedeployPlan(stack, isSettled ? JSON.stringify([variables.data, latest?.Number, latest?.Outcome]) : null);
  const outdated = plan?.Objects.filter((object) => object.Kind === "service" && object.Changes.length > 0).map(({ Name }) => Name) ?? [];
  return html`
    ${outdated.length > 0 && latest?.Outcome !== "running" && html`
      <${Notice} tone="warning" title="Not deployed yet" actions=${html`<${ActionButton} action=${() => deployVariablesAction(stack)}>Review and deploy<//>`}>
        The stack's file and these variables would change ${outdated.join(", ")}.
      <//>`}
    <${Loaded} resource=${variables}>${() => html`<${VariablesCard} stack=${stack} stored=${variables.data.Variables} used=${plan?.Variables ?? []} />`}<//>
    <${Loaded} resource=${secrets}>${() => html`<${SecretsCard} stack=${stack} services=${services} secrets=${secrets.data} />`}<//>`;
}
