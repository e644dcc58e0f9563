// What an account other than an admin sees: who it is, and what it may do.

import { Card, EmptyState, Page } from "../../components/layout.js";
import { Table } from "../../components/table.js";
import { CommandLine } from "../../components/text.js";
import { command } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { account } from "../../lib/session.js";
import { GRANT_COLUMNS, grantText } from "./grants.js";

export function OwnAccess() {
  const { Name: name = "", Grants: grants = [] } = account.value ?? {};
  return html`
    <${Page} title="Access" subtitle=${html`You are logged in as <strong><bdi>${name}</bdi></strong>. An admin can change your roles and keys.`}>
      <${Card} title="Your roles">
        <${Table} label="Your roles" columns=${GRANT_COLUMNS} rows=${grants} rowKey=${grantText} empty=${html`<${EmptyState} title="You have no role" />`} />
      <//>
      <${Card} title="Checking a command">
        <p class="muted">This says whether you may run a command, and otherwise which role it takes.</p>
        <${CommandLine} command=${command("can", name, "service", "update", "SERVICE")} />
      <//>
    <//>`;
}
