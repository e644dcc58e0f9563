// The fields of a service's spec by subject, and what has changed since the previous version.

import { FilterInput, useFilter } from "../../components/form.js";
import { Card, EmptyState, Facts, Notice } from "../../components/layout.js";
import { CommandLine } from "../../components/text.js";
import { command } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { FieldChanges } from "./planned-action.js";

/** @import { ServiceConfigurationResponse } from "../../api-types.js" */

/**
 * The sections, each with the paths of its fields. The part of a path that the first group matches is left out of the field's name.
 * @type {[title: string, paths: RegExp][]}
 */
const SECTIONS = [
  ["Environment", /^(Env\.)/],
  ["Replicas and placement", /^(Mode\.|Placement\.)/],
  ["Resources", /^(Resources\.)/],
  ["Health check", /^(Healthcheck\.)/],
  ["Updates and restarts", /^()(UpdateConfig|RollbackConfig|RestartPolicy|ForceUpdate)\b/],
  ["Networks and ports", /^(EndpointSpec\.|(?=Networks\.))/],
  ["Mounts", /^(Mounts\.)/],
  ["Secrets and configs", /^()(Secrets|Configs)\./],
  ["Sidecars and init containers", /^(Companions\.)/],
  ["Service labels", /^(Labels\.)/],
  ["Container labels", /^(TaskTemplate\.ContainerSpec\.Labels\.|ContainerSpec\.Labels\.)/],
];
const OTHER_FIELDS = "Container";

/**
 * Returns the sections that have fields, as their titles with the fields' names and values.
 * @param {[path: string, value: string][]} fields
 */
function sectionsOf(fields) {
  /** @type {Map<string, [string, import("../../types.js").Children][]>} */
  const sections = new Map([OTHER_FIELDS, ...SECTIONS.map(([title]) => title)].map((title) => [title, []]));
  for (const [path, value] of fields) {
    const [title = OTHER_FIELDS, paths] = SECTIONS.find((section) => section[1].test(path)) ?? [];
    const name = path.slice(paths?.exec(path)?.[1].length ?? 0);
    sections.get(title)?.push([name, value === "" ? html`<span class="muted">empty</span>` : html`<code>${value}</code>`]);
  }
  return [...sections].filter(([, items]) => items.length > 0);
}

/** @param {{ name: string, configuration: ServiceConfigurationResponse }} props */
export function Configuration({ name, configuration: { Fields: fields, Changes: changes, Redacted: isRedacted } }) {
  const matches = useFilter();
  const sections = sectionsOf(Object.entries(fields).filter(([path, value]) => path !== "Name" && matches(path, value)));
  return html`
    ${isRedacted && html`<${Notice}>Your account may not change this service, so values that can hold credentials are hidden, and so are changes to them.<//>`}
    ${changes && changes.length > 0 && html`<${Card} title="Changes since the previous version"><${FieldChanges} changes=${changes} /><//>`}
    <div class="row"><${FilterInput} label="Filter fields" /></div>
    ${sections.length === 0 && html`<${Card}><${EmptyState} title="No field matches" icon="search" /><//>`}
    <div class="configuration-sections">${sections.map(([title, items]) => html`<${Card} key=${title} title=${title}><${Facts} items=${items} /><//>`)}</div>
    <div class="field"><span class="muted">As JSON</span><${CommandLine} command=${command("service", "inspect", name)} /></div>`;
}
