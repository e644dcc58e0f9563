// The recent events of the cluster, newest first, as they happen.

import { FilterInput, FilterSelect, useFilter } from "../../components/form.js";
import { Card, EmptyState, Loading, Notice } from "../../components/layout.js";
import { StackLink } from "../../components/links.js";
import { Table } from "../../components/table.js";
import { Message, RelativeTime } from "../../components/text.js";
import { loginRequired, messageOf, readStream, sleep } from "../../lib/api.js";
import { cluster } from "../../lib/cluster.js";
import { capitalize, shortImage } from "../../lib/format.js";
import { html, useEffect, useState } from "../../lib/html.js";
import { useQueryParameter } from "../../lib/router.js";
import { ObjectLink } from "./object-link.js";

/** @import { Column } from "../../components/table.js" */
/** @import { ClusterEvent, ClusterEventBatch } from "../../api-types.js" */
/** @typedef {ClusterEvent & { number: number }} NumberedEvent */

const MAX_EVENTS = 1000;
const RECONNECT_DELAY_MS = 2000;
const KINDS = ["alarm", "config", "network", "node", "secret", "service"];

/** @type {Record<string, string>} */
const ACTIONS = { create: "was created", update: "was updated", remove: "was removed", evict: "had tasks evicted", raise: "was raised", clear: "has cleared" };
/** The attributes that have an old and a new value. */
const CHANGES = ["image", "replicas", "state", "role", "availability", "instances"];
/** @type {Record<string, string>} */
const UPDATE_STATES = {
  updating: "began an update", completed: "completed its update", paused: "paused its update",
  rollback_started: "began a rollback", rollback_completed: "completed its rollback", rollback_paused: "paused its rollback",
};

/**
 * Returns what an event says beyond its object and action.
 * @param {ClusterEvent} event
 */
function detailsOf({ Action, Attributes: attributes }) {
  if (Action === "evict") return `${attributes.tasks} left ${attributes.node} (${attributes.reason})`;
  const changes = CHANGES.flatMap((key) => {
    const [before, after] = [attributes[`${key}.old`], attributes[`${key}.new`]].map((value) => (key === "image" && value ? shortImage(value) : value));
    if (after === undefined) return [];
    return before && before !== after ? `${key}: ${before} → ${after}` : `${key}: ${after}`;
  });
  return [...changes, attributes.autoscale, Action === "raise" && attributes.text].filter(Boolean).join("; ");
}

/** @param {{ event: ClusterEvent }} props */
function EventSentence({ event }) {
  const { Kind, Action, ID, Attributes: { subject, "updatestate.new": updateState = "" } } = event, details = detailsOf(event);
  // A node that has just joined has no name yet.
  const name = event.Attributes.name || cluster.value.nodes.get(ID)?.Name || ID;
  return html`
    <div class="sentence">
      ${capitalize(Kind)} <${ObjectLink} kind=${Kind} name=${name} isRemoved=${Action === "remove"} />${subject && ` for ${subject}`}
      ${` ${UPDATE_STATES[updateState] ?? ACTIONS[Action] ?? Action}`}
      ${details && html`<div class="muted"><${Message} text=${details} /></div>`}
    </div>`;
}

/**
 * Returns the events with new ones in front. An update without details is left out soon after another event of its object, because
 * the manager writes a service several times for one change.
 * @param {NumberedEvent[]} known Newest first.
 * @param {ClusterEvent[]} added Oldest first.
 */
function withEvents(known, added) {
  const all = [...known].reverse();
  for (const event of added) {
    const last = all.at(-1), time = Date.parse(event.At);
    const isPlain = event.Action === "update" && Object.keys(event.Attributes).length === 1;
    const isRepeat = isPlain && all.slice(-20).some((other) => other.ID === event.ID && time - Date.parse(other.At) < 30000);
    if (!isRepeat) all.push({ ...event, number: (last?.number ?? 0) + 1 });
  }
  return all.slice(-MAX_EVENTS).reverse();
}

function useEvents() {
  const [state, setState] = useState({ events: /** @type {NumberedEvent[] | null} */ (null), error: "" });
  useEffect(() => {
    const controller = new AbortController();
    const follow = async () => {
      while (!controller.signal.aborted && !loginRequired.value) {
        // The first line of a stream has all recent events, so it replaces those of an earlier connection.
        let isFirst = true;
        /** @param {ClusterEventBatch[]} lines */
        const add = (lines) => {
          const replaces = isFirst;
          isFirst = false;
          setState(({ events }) => ({ events: withEvents(replaces ? [] : events ?? [], lines.flatMap((line) => line.Events)), error: "" }));
        };
        await readStream("/x/v1/events", {}, add, controller.signal).catch((error) => setState((last) => ({ ...last, error: messageOf(error) })));
        await sleep(RECONNECT_DELAY_MS);
      }
    };
    follow();
    return () => controller.abort();
  }, []);
  return state;
}

/** @type {Column<NumberedEvent>[]} */
const COLUMNS = [
  { label: "Time", cell: (event) => html`<span class="muted"><${RelativeTime} time=${event.At} /></span>` },
  { label: "Event", cell: (event) => html`<${EventSentence} event=${event} />` },
  { label: "Stack", isSecondary: true, cell: (event) => event.Stack && html`<${StackLink} name=${event.Stack} />` },
];

export function RecentEvents() {
  const { events, error } = useEvents(), matches = useFilter(), [kind] = useQueryParameter("kind");
  const rows = events?.filter((event) => (!kind || event.Kind === kind) && matches(event.Stack, ...Object.values(event.Attributes)));
  const filters = html`
    <${FilterInput} label="Filter events" />
    <${FilterSelect} label="Kind of object" parameter="kind" options=${[["", "All objects"], ...KINDS.map((each) => [each, `${capitalize(each)}s`])]} />`;
  const empty = events?.length === 0 ? html`
    <${EmptyState} icon="activity" title="No events yet">
      Changes appear here as they happen. A manager remembers the events since its own start.
    <//>` : undefined;
  return html`
    <${Card} title="Recent events" actions=${filters}>
      ${error && html`<${Notice} tone="warning" title="New events are not arriving"><${Message} text=${error} /><//>`}
      ${rows ? html`<${Table} label="Recent events" columns=${COLUMNS} rows=${rows} rowKey=${(/** @type {NumberedEvent} */ row) => row.number} empty=${empty} />`
        : !error && html`<${Loading} />`}
    <//>`;
}
