// The log viewer of the stack, service and task pages.

import { taskName, useCluster } from "../../lib/cluster.js";
import { saveFile } from "../../lib/download.js";
import { capitalize, plural } from "../../lib/format.js";
import { html, useLayoutEffect, useRef, useState } from "../../lib/html.js";
import { useQueryParameter } from "../../lib/router.js";
import { useStore } from "../../lib/store.js";
import { EmptyState, Loading, Notice } from "../layout.js";
import { TaskLink } from "../links.js";
import { Badge } from "../status.js";
import { CommandLine, Message } from "../text.js";
import { plainText } from "./ansi.js";
import { LogFilters, useLogQuery } from "./filters.js";
import { sourceName } from "./row.js";
import { LogSession } from "./session.js";
import { LogViewport } from "./viewport.js";

/** @import { LogStatus } from "./session.js" */
/** @import { LogTarget } from "./types.js" */
/** @typedef {{ session: LogSession, viewport: LogViewport }} OpenLog */

/** How many reasons for missing lines are listed. */
const MAX_LISTED_NOTICES = 3;

const useElementRef = () => useRef(/** @type {HTMLElement | null} */ (null));

/**
 * A checkbox that is checked unless its parameter is "false".
 * @param {{ label: string, parameter: string }} props
 */
function DisplayOption({ label, parameter }) {
  const [value, setValue] = useQueryParameter(parameter), isOn = value !== "false";
  return html`<label class="checkbox"><input type="checkbox" checked=${isOn} onChange=${() => setValue(isOn ? "false" : "")} />${label}</label>`;
}

/** @param {LogSession} session */
function download({ buffer, query }) {
  const lines = buffer.lines.map((line) => `${line.Time} ${sourceName(line)}@${line.Node} | ${plainText(line.Text)}\n`);
  saveFile(`${query.stack ?? buffer.lines[0]?.Service}.log`, lines);
}

/** @param {{ id: string }} props */
function NamedTaskLink({ id }) {
  const state = useCluster(), task = state.tasks.get(id);
  return html`<${TaskLink} name=${id}>${task && taskName(state, task)}<//>`;
}

/**
 * Why lines are missing. It comes after the lines, so that its appearance does not move them.
 * @param {OpenLog} props
 */
function MissingLines({ session, viewport }) {
  const { notices } = useStore(session.status);
  const more = notices.length - MAX_LISTED_NOTICES;
  const retry = html`<button type="button" onClick=${() => { session.start(); viewport.follow(); }}>Try again</button>`;
  return notices.length > 0 && html`
    <${Notice} tone="warning" title="Some lines are missing" actions=${retry}>
      ${notices.slice(0, MAX_LISTED_NOTICES).map((notice) => html`
        <p>${"Task" in notice && html`<${NamedTaskLink} id=${notice.Task} />: `}<${Message} text=${notice.Message} /></p>`)}
      ${more > 0 && html`<p>And ${plural(more, "other reason")}.</p>`}
    <//>`;
}

/**
 * What precedes the rows: the way to older lines, or why there are none.
 * @param {OpenLog} props
 */
function Beginning({ session, viewport }) {
  const { phase, reason, older, olderError, scanLimit } = useStore(session.status), { lines } = useStore(viewport.position);
  const { search, stream, since, until } = session.query;
  const limit = scanLimit > 0 && `The nodes examine the last ${plural(scanLimit, "line")} of each container; the command below reads all.`;
  if (lines === 0) {
    if (phase === "loading") return html`<${Loading} />`;
    if (phase === "failed" || phase === "reconnecting") {
      return html`<${EmptyState} icon="warning" title="The logs cannot be read"><${Message} text=${reason} /><//>`;
    }
    const title = search || stream || since || until ? "No lines match the filters" : "No output";
    return html`<${EmptyState} title=${title}>${phase === "live" && "New lines appear here as they are written. "}${limit}<//>`;
  }
  return html`
    <div class="log-beginning muted">
      ${older === "none" ? html`<span>No older lines. ${limit}</span>` : html`
        <button type="button" class="quiet" onClick=${() => viewport.loadOlder()}>
          ${older === "loading" ? "Loading older lines…" : "Load older lines"}
        </button>
        <span>${olderError}</span>`}
    </div>`;
}

/**
 * @param {LogStatus["phase"]} phase
 * @param {{ isFollowing: boolean }} position
 */
function stateBadge(phase, { isFollowing }) {
  if (phase === "live" && isFollowing) return html`<${Badge} tone="good">Following<//>`;
  const tone = { loading: "busy", reconnecting: "warning", failed: "warning", live: "idle", suspended: "idle", ended: "idle" }[phase];
  return html`<${Badge} tone=${tone}>${phase === "live" || phase === "suspended" ? "Paused" : capitalize(phase)}<//>`;
}

/** @param {OpenLog & { focusLines: () => void }} props */
function StatusBar({ session, viewport, focusLines }) {
  const { phase, reason, notices } = useStore(session.status), position = useStore(viewport.position);
  const jump = () => { viewport.follow(); focusLines(); };
  return html`
    <div class="log-status">
      <span class="row" role="status">
        ${stateBadge(phase, position)}
        ${notices.length > 0 && html`<${Badge} tone="warning">Incomplete<//>`}
        <span class="muted">${phase === "ended" ? capitalize(reason) : position.lines > 0 && reason}</span>
      </span>
      <span class="muted log-count">${plural(position.lines, "line")}</span>
      <button type="button" class="quiet" disabled=${phase !== "live"} onClick=${() => (position.isFollowing ? viewport.pause() : viewport.follow())}>
        ${position.isFollowing ? "Pause" : "Follow"}
      </button>
      <button type="button" class="quiet" disabled=${position.lines === 0} title="Save the loaded lines as a file" onClick=${() => download(session)}>
        Download
      </button>
      ${!position.isFollowing && (position.newLines > 0 || phase === "suspended") && html`
        <button type="button" class="primary log-jump" onClick=${jump}>
          ${position.newLines > 0 && `${plural(position.newLines, "new line")} · `}Jump to the newest
        </button>`}
    </div>`;
}

/**
 * The merged logs of a stack, service or task, with filters that are kept in the address.
 * @param {LogTarget} target
 */
export function LogViewer(target) {
  const { query, command } = useLogQuery(target);
  const [wrap] = useQueryParameter("wrap"), [times] = useQueryParameter("times");
  const [log, setLog] = useState(/** @type {OpenLog | null} */ (null));
  const root = useElementRef(), scroller = useElementRef(), rows = useElementRef();

  useLayoutEffect(() => {
    if (!scroller.current || !rows.current) return undefined;
    const session = new LogSession(query), viewport = new LogViewport(session, scroller.current, rows.current);
    session.start();
    setLog({ session, viewport });
    return () => { session.close(); viewport.close(); };
  }, [query]);
  useLayoutEffect(() => log?.viewport.keepPlace(() => {
    rows.current?.classList.toggle("log-nowrap", wrap === "false");
    rows.current?.classList.toggle("log-notimes", times === "false");
  }), [log, wrap, times]);

  /** @param {KeyboardEvent} event */
  const focusSearch = (event) => {
    if (event.key !== "/") return;
    event.preventDefault();
    event.stopPropagation();
    root.current?.querySelector("input")?.focus();
  };
  return html`
    <div class="log-viewer stacked" ref=${root}>
      <div class="row log-filters">
        <${LogFilters} target=${target} />
        <${DisplayOption} label="Times" parameter="times" />
        <${DisplayOption} label="Wrap" parameter="wrap" />
      </div>
      <div class="log-frame">
        <div class="log-scroller" ref=${scroller} role="log" aria-live="off" aria-label="Log lines" tabindex="0" onKeyDown=${focusSearch}>
          ${log && html`<${Beginning} ...${log} />`}
          <div class="log-rows" ref=${rows}></div>
        </div>
        ${log && html`<${StatusBar} ...${log} focusLines=${() => scroller.current?.focus()} />`}
      </div>
      ${log && html`<${MissingLines} ...${log} />`}
      <${CommandLine} command=${command} />
    </div>`;
}
