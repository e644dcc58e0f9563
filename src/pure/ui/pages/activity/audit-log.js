// The audit log, newest first. The manager filters it, and returns one page at a time.

import { FilterInput, FilterSelect, valueOf } from "../../components/form.js";
import { Card, EmptyState, Loaded, Notice } from "../../components/layout.js";
import { Table } from "../../components/table.js";
import { CommandLine } from "../../components/text.js";
import { get, messageOf } from "../../lib/api.js";
import { capitalize, command, formatTime } from "../../lib/format.js";
import { html, useEffect, useMemo, useState } from "../../lib/html.js";
import { useResource } from "../../lib/resource.js";
import { address, href, setQuery } from "../../lib/router.js";
import { useStore } from "../../lib/store.js";
import { AuditOutcome, AuditSentence, changesOf, NOUNS, OUTCOMES } from "./audit-sentence.js";

/** @import { Column } from "../../components/table.js" */
/** @import { AuditLogVerificationResponse, AuditRecordResponse } from "../../api-types.js" */

const PAGE_SIZE = 50;
const MAX_LISTED_CHANGES = 4;
/** A search may read the whole log, so it waits until the user has stopped typing. */
const TYPING_DELAY_MS = 300;
const KINDS = ["service", "stack", "container", "secret", "config", "volume", "network", "image", "node", "user", "provider", "git-source", "swarm"];
/** @type {[value: string, label: string, seconds: number][]} */
const PERIODS = [["1h", "Last hour", 3600], ["24h", "Last 24 hours", 86400], ["7d", "Last 7 days", 7 * 86400], ["30d", "Last 30 days", 30 * 86400]];

/** @type {Column<AuditRecordResponse>[]} */
const COLUMNS = [
  { label: "Time", cell: ({ Number, At }) => html`<a class="audit-time" href=${href(["activity", "audit", Number])}>${formatTime(At)}</a>` },
  {
    label: "What happened",
    cell: (record) => {
      const changes = changesOf(record), rest = changes.length - MAX_LISTED_CHANGES;
      return html`
        <div class="sentence">
          <${AuditSentence} record=${record} />
          <div class="muted">${changes.slice(0, MAX_LISTED_CHANGES).join(", ").replace(/@sha256:\w+/g, "")}${rest > 0 && ` and ${rest} more`}</div>
        </div>`;
    },
  },
  { label: "From", isSecondary: true, cell: (record) => html`<span class="muted">${record.From}</span>` },
  { label: "Outcome", isSecondary: true, cell: (record) => html`<${AuditOutcome} record=${record} />` },
];

/**
 * Returns the query of the manager's search for the parameters of the address.
 * @param {URLSearchParams} parameters
 */
function searchOf(parameters) {
  const period = PERIODS.find(([value]) => value === parameters.get("since"));
  const exact = ["who", "what", "name", "stack", "result", "before"].map((name) => [name, parameters.get(name)?.trim()]);
  return {
    ...Object.fromEntries(exact),
    since: period && Math.floor(Date.now() / 1000) - period[2],
    until: Math.floor(Date.parse(`${parameters.get("until")}T23:59:59`) / 1000) || undefined,
    limit: PAGE_SIZE + 1,
  };
}

/** @param {{ parameters: URLSearchParams }} props */
function Filters({ parameters }) {
  const stack = parameters.get("stack");
  // Another filter begins again at the newest record.
  return html`
    <div class="row audit-filters" role="search" onInput=${() => { if (parameters.has("before")) setTimeout(() => setQuery({ before: "" })); }}>
      <${FilterInput} label="Account" parameter="who" />
      <${FilterSelect} label="Kind of object" parameter="what" options=${[["", "All objects"], ...KINDS.map((kind) => [kind, capitalize(NOUNS[kind] ?? kind)])]} />
      <${FilterInput} label="Object's name" parameter="name" />
      <${FilterSelect} label="Outcome" parameter="result" options=${[["", "All outcomes"], ...Object.entries(OUTCOMES).map(([value, text]) => [value, capitalize(text)])]} />
      <${FilterSelect} label="Period" parameter="since" options=${[["", "Any time"], ...PERIODS]} />
      <label class="row"><span class="muted">until</span>
        <input type="date" value=${parameters.get("until") ?? ""} onChange=${(/** @type {Event} */ event) => setQuery({ until: valueOf(event) })} />
      </label>
      ${stack && html`<span class="muted">in the stack ${stack}</span>`}
      ${[...parameters.keys()].some((name) => name !== "before") && html`<a href="#/activity/audit">Clear the filters</a>`}
    </div>`;
}

/** @param {{ copy: AuditLogVerificationResponse }} props */
function VerifiedCopy({ copy: { Manager, First, Last, Flaws = [], Error: error } }) {
  if (error) return html`<li>${Manager} could not be checked: ${error}</li>`;
  return html`<li>${Manager}: records ${First} to ${Last}${Flaws.length === 0 ? " are intact" : `: ${Flaws.join("; ")}`}</li>`;
}

function Verification() {
  const [{ isRunning, copies, error }, setState] = useState({ isRunning: false, copies: /** @type {AuditLogVerificationResponse[] | null} */ (null), error: "" });
  const verify = async () => {
    if (isRunning) return;
    setState({ isRunning: true, copies: null, error: "" });
    await get("/x/v1/audit/verify").then(
      (found) => setState({ isRunning: false, copies: found, error: "" }),
      (failure) => setState({ isRunning: false, copies: null, error: messageOf(failure) }));
  };
  const isIntact = copies?.every((copy) => !copy.Error && copy.Flaws?.length === 0);
  const [tone, title] = error ? ["warning", "The audit log could not be verified"]
    : !copies ? ["idle", "Verification shows whether a record is missing or modified"]
      : isIntact ? ["good", "The audit log is intact"] : ["bad", "The audit log has failed verification"];
  return html`
    <div aria-live="polite">
      <${Notice} tone=${tone} title=${title} actions=${html`<button type="button" onClick=${verify}>${isRunning ? "Verifying…" : "Verify"}</button>`}>
        ${(copies || error) && html`
          ${copies ? html`<ul>${copies.map((copy) => html`<${VerifiedCopy} copy=${copy} />`)}</ul>` : html`<p>${error}</p>`}
          <${CommandLine} command=${command("audit", "verify")} />`}
      <//>
    </div>`;
}

/** @param {{ records: AuditRecordResponse[], parameters: URLSearchParams }} props `records` are oldest first, with one more than a page. */
function RecordTable({ records, parameters }) {
  const rows = records.slice(-PAGE_SIZE).reverse(), filters = Object.fromEntries(parameters);
  /** @type {(before: number | undefined, label: string) => import("../../types.js").Children} */
  const pageLink = (before, label) => html`<a class="button" href=${href(["activity", "audit"], { ...filters, before })} onClick=${() => scrollTo(0, 0)}>${label}</a>`;
  const empty = html`<${EmptyState} icon="search" title="No record matches">The names of accounts and objects must match exactly.<//>`;
  return html`
    <${Card}><${Table} label="Audit log" columns=${COLUMNS} rows=${rows} rowKey=${(/** @type {AuditRecordResponse} */ row) => row.Number} empty=${empty} /><//>
    <div class="row">
      ${parameters.has("before") && pageLink(undefined, "Newest records")}${records.length > PAGE_SIZE && pageLink(rows.at(-1)?.Number, "Older records")}
    </div>`;
}

export function AuditLog() {
  const { query: parameters } = useStore(address), typed = parameters.toString();
  const [settled, setSettled] = useState(typed);
  useEffect(() => {
    const timer = setTimeout(() => setSettled(typed), TYPING_DELAY_MS);
    return () => clearTimeout(timer);
  }, [typed]);
  const search = useMemo(() => searchOf(new URLSearchParams(settled)), [settled]);
  const resource = useResource("/x/v1/audit", search, settled === "" ? {} : { intervalMs: 0 });
  return html`
    <${Verification} />
    <${Filters} parameters=${parameters} />
    <${Loaded} resource=${settled === typed ? resource : {}}>
      ${(/** @type {AuditRecordResponse[]} */ records) => html`<${RecordTable} records=${records} parameters=${parameters} />`}
    <//>`;
}
