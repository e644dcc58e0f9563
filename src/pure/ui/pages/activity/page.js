// `#/activity`: alarms and recent events. `#/activity/audit[/NUMBER]`: the audit log, for admins.

import { Card, EmptyState, Page, Tabs } from "../../components/layout.js";
import { html } from "../../lib/html.js";
import { may } from "../../lib/session.js";
import { Alarms } from "./alarms.js";
import { AuditLog } from "./audit-log.js";
import { AuditRecordPage } from "./audit-record.js";
import { RecentEvents } from "./events.js";

/** @param {import("../../types.js").PageProps} props */
export default function ActivityPage({ path: [tab, number] }) {
  const isAdmin = may("administer"), isAudit = tab === "audit";
  if (isAudit && isAdmin && number) return html`<${AuditRecordPage} number=${Number(number)} />`;
  const refusal = html`
    <${Card}><${EmptyState} icon="access" title="Only admins can read the audit log"><a href="#/activity">See the alarms and events</a><//><//>`;
  return html`
    <${Page} title="Activity">
      ${isAdmin && html`<${Tabs} base=${["activity"]} current=${isAudit ? "audit" : ""} tabs=${[["", "Alarms and events"], ["audit", "Audit log"]]} />`}
      ${!isAudit ? html`<${Alarms} /><${RecentEvents} />` : isAdmin ? html`<${AuditLog} />` : refusal}
    <//>`;
}
