// The filters of the log viewer, which are parameters of the address, and the query and the command that they stand for.

import { findByName, sortedByName, taskName, useCluster } from "../../lib/cluster.js";
import { command, compareNames } from "../../lib/format.js";
import { html, useEffect, useMemo, useState } from "../../lib/html.js";
import { address, setQuery, useQueryParameter } from "../../lib/router.js";
import { useStore } from "../../lib/store.js";
import { FilterSelect, valueOf } from "../form.js";
import { escapePattern } from "./row.js";

/** @import { LogQuery, LogTarget } from "./types.js" */

const SEARCH_DELAY_MS = 300;
/** The most tasks that the filter offers. */
const MAX_TASK_OPTIONS = 300;
/** @type {Record<string, [seconds: number, label: string]>} The ranges, by their value of `--since`. */
const RANGES = { "5m": [300, "Last 5 minutes"], "1h": [3600, "Last hour"], "6h": [21600, "Last 6 hours"], "24h": [86400, "Last 24 hours"] };
const CUSTOM_RANGE = "custom";

/** @param {string | null} text A time in RFC 3339. */
const secondsOf = (text) => (Date.parse(text ?? "") > 0 ? String(Math.floor(Date.parse(text ?? "") / 1000)) : undefined);
/** @param {number} milliseconds */
const utcText = (milliseconds) => new Date(milliseconds).toISOString().replace(/\.\d+Z$/, "Z");

/**
 * Returns the query for the address's filters, which changes only with them, and the command that prints the same lines.
 * @param {LogTarget} target
 */
export function useLogQuery(target) {
  const { query: filters } = useStore(address), { services } = useCluster();
  const [search, stream, range] = ["search", "stream", "range"].map((name) => filters.get(name) || undefined);
  const task = target.task ?? (filters.get("task") || undefined);
  const service = task ? undefined : target.service ?? (filters.get("service") || undefined);
  const stack = task || service ? undefined : target.stack;
  const [from, until] = ["since", "until"].map((name) => (range === CUSTOM_RANGE ? secondsOf(filters.get(name)) : undefined));
  const age = RANGES[range ?? ""]?.[0];
  /** @type {LogQuery} */
  const query = useMemo(
    () => ({ stack, service, task, search, stream, until, since: age ? String(Math.floor(Date.now() / 1000) - age) : from }),
    [stack, service, task, search, stream, age, from, until],
  );
  const times = [["--since", age ? range : from && utcText(1000 * Number(from))], ["--until", until && utcText(1000 * Number(until))]];
  const line = command(
    stack ? "stack" : "service", "logs", !until && "--follow", ...times.filter(([, value]) => value).flat(),
    ...(search ? ["--grep", `(?i)${escapePattern(search)}`] : []),
    stack ?? task ?? findByName(services, service ?? "")?.Name ?? service,
  );
  return { query, command: `${line}${{ stdout: " 2>/dev/null", stderr: " >/dev/null" }[stream ?? ""] ?? ""}` };
}

/** Each search makes the nodes read logs, so it starts only once the reader has stopped typing. */
function SearchInput() {
  const [search, setSearch] = useQueryParameter("search");
  const [typed, setTyped] = useState(search);
  useEffect(() => setTyped(search), [search]);
  useEffect(() => {
    const timer = typed === search ? 0 : setTimeout(() => setSearch(typed), SEARCH_DELAY_MS);
    return () => clearTimeout(timer);
  }, [typed]);
  return html`
    <input type="search" aria-label="Search the logs" placeholder="Search the logs" value=${typed} autocomplete="off" spellcheck=${false}
      onInput=${(/** @type {Event} */ event) => setTyped(valueOf(event))} />`;
}

/** @param {{ label: string, parameter: string }} props */
function TimeInput({ label, parameter }) {
  const [value, setValue] = useQueryParameter(parameter);
  const time = new Date(value);
  const local = secondsOf(value) ? utcText(time.getTime() - 60_000 * time.getTimezoneOffset()).slice(0, -1) : "";
  // The field is not controlled, because it has no value while a part of it is being typed.
  const change = (/** @type {Event} */ event) => setValue(secondsOf(valueOf(event)) ? utcText(Date.parse(valueOf(event))) : "");
  return html`<label class="checkbox">${label}<input type="datetime-local" step="1" defaultValue=${local} onChange=${change} /></label>`;
}

/** @param {{ target: LogTarget }} props */
export function LogFilters({ target }) {
  const state = useCluster(), { query: filters } = useStore(address);
  const [service, task] = [target.service ?? filters.get("service") ?? "", filters.get("task") ?? ""];
  const ofStack = sortedByName([...state.services.values()].filter(({ Stack }) => target.stack && Stack === target.stack));
  const taskOptions = useMemo(() => {
    const selected = new Set((service ? [findByName(state.services, service)] : ofStack).map((it) => it?.ID));
    const tasks = [...state.tasks.values()].filter((it) => it.Node && selected.has(it.Service));
    const options = tasks.sort((a, b) => b.At - a.At).slice(0, MAX_TASK_OPTIONS)
      .map((it) => ({ ...it, name: taskName(state, it) })).sort((a, b) => compareNames(a.name, b.name))
      .map(({ ID, name, State }) => [ID, `${name} · ${State} · ${ID.slice(0, 6)}`]);
    return task && !options.some(([id]) => id === task) ? [...options, [task, task.slice(0, 12)]] : options;
  }, [state, service, task, target.stack]);
  const ranges = Object.entries(RANGES).map(([value, [, label]]) => [value, label]);
  return html`
    <${SearchInput} />
    ${target.stack && !target.service && !target.task && html`
      <select aria-label="Service" value=${service} onChange=${(/** @type {Event} */ event) => setQuery({ service: valueOf(event), task: "" })}>
        <option value="">All services</option>
        ${ofStack.map(({ Name }) => html`<option key=${Name} value=${Name}>${Name}</option>`)}
      </select>`}
    ${!target.task && html`<${FilterSelect} label="Task" parameter="task" options=${[["", "All tasks"], ...taskOptions]} />`}
    <${FilterSelect} label="Stream" parameter="stream" options=${[["", "Both streams"], ["stdout", "stdout"], ["stderr", "stderr"]]} />
    <${FilterSelect} label="Time range" parameter="range" options=${[["", "Any time"], ...ranges, [CUSTOM_RANGE, "Custom range"]]} />
    ${filters.get("range") === CUSTOM_RANGE && html`<${TimeInput} label="From" parameter="since" /><${TimeInput} label="To" parameter="until" />`}`;
}
