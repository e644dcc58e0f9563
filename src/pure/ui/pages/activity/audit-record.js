// The page of one audit record.

import { Card, EmptyState, Facts, Loaded, Page } from "../../components/layout.js";
import { NodeLink, StackLink } from "../../components/links.js";
import { RelativeTime } from "../../components/text.js";
import { formatTime } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useResource } from "../../lib/resource.js";
import { href } from "../../lib/router.js";
import { AuditOutcome, AuditSentence, changesOf, hasOutcomeRecord } from "./audit-sentence.js";

/** @import { AuditRecordResponse } from "../../api-types.js" */

/** @param {{ record: AuditRecordResponse }} props */
function RecordDetails({ record }) {
  const { At, Who, Key, From, Manager, What, Name, Stack, Result } = record, changes = changesOf(record);
  const facts = [
    ["Time", html`${formatTime(At)} <span class="muted">(<${RelativeTime} time=${At} />)</span>`],
    ["Outcome", html`<${AuditOutcome} record=${record} />${Result === "begun" && !hasOutcomeRecord(record) && html`<span class="muted">; the log does not record how it ended</span>`}`],
    ["From", From === "socket" ? "the manager's local socket" : From],
    ["Key", Key && html`<code>${Key}</code>`],
    ["Manager", Manager && html`<${NodeLink} name=${Manager} />`],
    ["Stack", Stack && html`<${StackLink} name=${Stack} />`],
    ["Changes", changes.length > 0 && html`<ul>${changes.map((text) => html`<li>${text}</li>`)}</ul>`],
  ];
  /** @type {(query: Record<string, string | number>, label: string) => import("../../types.js").Children} */
  const search = (query, label) => html`<a class="button" href=${href(["activity", "audit"], query)}>${label}</a>`;
  return html`
    <${Card} title=${html`<${AuditSentence} record=${record} />`}><${Facts} items=${facts} /><//>
    <div class="row">
      ${Who && search({ who: Who }, "All records of this account")}
      ${Name && search({ what: What, name: Name }, "All records of this object")}
      ${search({ before: record.Number + 1 }, "What happened before")}
    </div>`;
}

/** @param {{ number: number }} props */
export function AuditRecordPage({ number }) {
  const resource = useResource("/x/v1/audit", { after: number - 1, before: number + 1 }, { intervalMs: 0 });
  const missing = html`<${Card}><${EmptyState} icon="search" title="There is no such record">Old records are deleted when their retention ends.<//><//>`;
  return html`
    <${Page} title="Audit record ${number}" parents=${[["Activity", "#/activity"], ["Audit log", "#/activity/audit"]]}>
      <${Loaded} resource=${resource}>${(/** @type {AuditRecordResponse[]} */ [record]) => (record ? html`<${RecordDetails} record=${record} />` : missing)}<//>
    <//>`;
}
