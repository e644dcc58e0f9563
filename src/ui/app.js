// The dashboard: renders the events of `source.js`, a full snapshot and then incremental updates. User-supplied strings are only
// ever inserted as text, never as HTML.

import { routesTable } from "./routes.js";
import { canModify, sendAction, subscribe } from "./source.js";

/** @import { Action, ClusterNode, ClusterStatus, ElementFactory, Events, Link, MapUpdate } from "./types.js" */
/** @import { Route, Service, Task, UsageSample } from "./types.js" */

/** @typedef {[id: string, task: Task]} TaskEntry */
/** @typedef {"names" | "cells" | "dots"} Density How compactly tasks are rendered. */

/**
 * @typedef {object} CardModel The content of a card: a node or another group of tasks.
 * @property {string} key
 * @property {[ClusterNode, UsageSample | undefined]} [header] The data shown above the tasks.
 * @property {TaskEntry[]} tasks
 * @property {(taskList: HTMLElement) => HTMLElement} build Creates the card's element.
 */

/**
 * @typedef {object} CachedCard A rendered card. Its parts are rebuilt only when their cache keys change.
 * @property {HTMLElement} element
 * @property {number} version The state version against which the card was last checked.
 * @property {HTMLElement} [taskList]
 * @property {string} [tasksKey]
 * @property {string} [headerKey]
 */

/** The age at which the data is shown as stale. */
const STALE_AFTER_MS = 8000;
/** The time that one frame may spend on cards. The rest is rendered in later frames, so that the first cards appear quickly. */
const FRAME_BUDGET_MS = 20;

/** @param {string} id The ID of an element in index.html. */
const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));
/** @param {Event} event */
const targetOf = (event) => /** @type {HTMLElement} */ (event.target);
const details = byId("details");
const main = /** @type {HTMLElement} */ (document.querySelector("main"));
const searchInput = /** @type {HTMLInputElement} */ (byId("search"));

/** @type {{ Nodes: Map<string, ClusterNode>, Services: Map<string, Service>, Tasks: Map<string, Task> }} */
const cluster = { Nodes: new Map(), Services: new Map(), Tasks: new Map() };
/** @type {Record<"Nodes" | "Tasks", Map<string, UsageSample>>} The latest sample of each node and task. */
const usage = { Nodes: new Map(), Tasks: new Map() };
/** @type {Link[]} */
let links = [];
/** @type {Route[]} */
let routes = [];
let isSignedOut = false;
/** @type {ClusterStatus | null} */
let clusterStatus = null;
let connectionError = "";
/** When the data was last known to be current, in milliseconds since the epoch; 0 if unknown. */
let lastCurrentAt = 0;

/** @type {string | null} The ID of the selected service. */
let selectedId = null;
let searchText = "", isTableView = false, isRenderScheduled = false;
/** A counter of state changes, and its value at the last render. Cards have versions of their own. */
let stateVersion = 0, renderedVersion = 0;
/** @type {Map<string, CachedCard>} */
const cards = new Map();
/** Rendering pauses while a pointer is down, so that a click ends on the element on which it began. */
let isPointerDown = false;
/** @type {string | null} The replica count that the user has typed but not yet applied. */
let replicasDraft = null;
/** @type {{ prompt: string, action: Action } | null} The action that waits for the user's confirmation. */
let confirmation = null;
let actionError = "", isActionInFlight = false;

// On a narrow screen, the details panel appears below its anchor: the service list entry or the card that was clicked.
const narrowScreen = matchMedia("(max-width: 60rem)");
let detailsAnchor = "", shouldScrollToDetails = false;
/** @param {string} key */
const showsDetailsBelow = (key) => narrowScreen.matches && selectedId !== null && detailsAnchor === key;

/** @type {ElementFactory} */
const html = (tag, attributes = {}, ...children) => {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") element.addEventListener(name.slice("on".length), value);
    else if (value === true) element.setAttribute(name, "");
    else if (value !== false && value != null) element.setAttribute(name, String(value));
  }
  for (const child of children) if (child) element.append(child);
  return element;
};

/**
 * Creates an SVG element.
 * @template {keyof SVGElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Record<string, string | number>} attributes
 * @param {(Node | string)[]} children
 */
function svg(tag, attributes = {}, ...children) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, String(value));
  element.append(...children);
  return element;
}

/**
 * Returns the value for a key that may be absent.
 * @template Value
 * @param {Map<string, Value>} map
 * @param {string | null | undefined} key
 */
const getOptional = (map, key) => (key == null ? undefined : map.get(key));

/**
 * Returns the value for a key that the caller knows to be in the map.
 * @template Value
 * @param {Map<string, Value>} map
 * @param {string} key
 */
const getExisting = (map, key) => /** @type {Value} */ (map.get(key));

const { compare } = new Intl.Collator(undefined, { numeric: true });
/**
 * @template {{ Name: string }} Value
 * @param {Map<string, Value>} map
 */
const sortedByName = (map) => [...map].sort(([, a], [, b]) => compare(a.Name, b.Name));
/** @type {(part: number, total: number) => number} */
const percent = (part, total) => (total > 0 ? Math.round((100 * part) / total) : 0);
/** @param {number} bytes */
const gibibytes = (bytes) => (bytes / 2 ** 30).toFixed(1);

/**
 * Sets the children of an element, without moving those that are already in position.
 * @param {Element} parent
 * @param {Element[]} elements
 */
function reconcileChildren(parent, elements) {
  const kept = new Set(elements);
  for (const child of [...parent.children]) if (!kept.has(child)) child.remove();
  elements.forEach((element, index) => {
    if (parent.children[index] !== element) parent.insertBefore(element, parent.children[index] ?? null);
  });
}

/**
 * Returns the CSS class for the state of a task.
 * @param {Task} task
 */
function taskStateClass(task) {
  if (task.ExternalAddress) return { healthy: "good", starting: "busy" }[task.State] ?? "bad";
  if (task.Paused) return "idle";
  if (!task.Live) return task.State === "complete" ? "good" : ["failed", "rejected"].includes(task.State) ? "bad" : "idle";
  return task.State === "running" ? "good" : task.Error ? "bad" : "busy";
}

/**
 * Returns the CSS class for the state of a service.
 * @param {Service} service
 */
function serviceStateClass(service) {
  if (/paused/.test(service.Update ?? "")) return "bad";
  // A service whose tasks are still starting is not failing.
  if (service.Running < service.Wanted) return service.Failing ?? Boolean(service.Reason) ? "bad" : "busy";
  if (service.Completed) return service.Completed[0] >= service.Completed[1] ? "good" : "busy";
  return service.Wanted === 0 ? "idle" : /updating|started/.test(service.Update ?? "") ? "busy" : "good";
}

/** @param {Service} service */
const progressText = (service) => service.Progress ?? `${service.Running}/${service.Wanted}`;

/** @param {(string | null)[]} texts */
const matchesSearch = (...texts) => searchText === "" || texts.some((text) => (text ?? "").toLowerCase().includes(searchText));
/** @param {Service} service */
const serviceMatchesSearch = (service) => matchesSearch(service.Name, service.Image, service.Stack, ...service.Networks);

/** @param {Task} task */
function taskName(task) {
  const serviceName = cluster.Services.get(task.Service)?.Name ?? "?";
  if (task.ExternalAddress) return `${serviceName} ${task.ExternalAddress}`;
  return `${serviceName}.${task.Slot ?? getOptional(cluster.Nodes, task.Node)?.Name ?? ""}`;
}

function render() {
  isRenderScheduled = false;
  if (isPointerDown) return;
  const focused = /** @type {HTMLElement | null} */ (document.activeElement);
  const focusedKey = focused?.dataset?.key;
  // The details panel is not rebuilt while the user types in it.
  const isTyping = details.contains(focused) && focused?.matches("input");
  if (renderedVersion !== stateVersion) {
    renderSummary();
    renderStatus();
    renderServices();
    byId("nodes").hidden = isTableView;
    byId("table").hidden = !isTableView;
    if (isTableView) renderTaskTable();
    renderRoutes();
    renderTraffic();
    if (!isTyping) renderDetails();
    renderedVersion = stateVersion;
  }
  if (!isTableView) renderNodes();
  if (!details.isConnected) main.append(details);
  if (shouldScrollToDetails && !details.hidden) details.scrollIntoView({ block: "nearest" });
  shouldScrollToDetails = false;
  if (focusedKey && !isTyping) {
    /** @type {HTMLElement | null} */
    const replacement = document.querySelector(`[data-key="${CSS.escape(focusedKey)}"]`);
    replacement?.focus({ preventScroll: true });
  }
}

function renderSummary() {
  const running = [...cluster.Tasks.values()].filter((task) => task.Live && task.State === "running").length;
  /** @type {(count: number, noun: string) => string} */
  const plural = (count, noun) => `${count} ${noun}${count === 1 ? "" : "s"}`;
  byId("summary").textContent =
    `${plural(cluster.Nodes.size, "node")}, ${plural(cluster.Services.size, "service")}, ${plural(running, "task")} running`;
}

/**
 * Formats a duration, such as `12 s` or `5 min`.
 * @param {number} milliseconds
 */
function formatDuration(milliseconds) {
  const seconds = Math.max(0, Math.round(milliseconds / 1000));
  return seconds < 100 ? `${seconds} s` : seconds < 6000 ? `${Math.round(seconds / 60)} min` : `${Math.round(seconds / 3600)} h`;
}

/** Renders the summary, alarms and hints of `swarm status`. */
function renderStatus() {
  const verdict = connectionError ? "no connection to the swarm" : clusterStatus?.Verdict ?? (isSignedOut ? "signed out" : "connecting…");
  if (byId("verdict").textContent !== verdict) byId("verdict").textContent = verdict;
  byId("verdict").className = connectionError || clusterStatus?.Well === false ? "bad" : clusterStatus ? "good" : "";
  const now = Date.now();
  const alarms = (clusterStatus?.Alarms ?? []).map((it) => html("li", { class: it.Severity },
    html("strong", {}, `${it.Name}${it.Subject && ` of ${it.Subject}`}`), ` for ${formatDuration(now - Date.parse(it.Since))}: ${it.Text}`));
  const hints = (clusterStatus?.Cluster?.Hints ?? []).map((it) => html("li", { class: "hint" }, html("strong", {}, it.Service), `: ${it.Text}`));
  if (connectionError) alarms.unshift(html("li", { class: "critical" }, connectionError));
  byId("alarms").hidden = alarms.length + hints.length === 0;
  byId("alarms").replaceChildren(...alarms, ...hints);
  renderDataAge();
}

/** Shows the age of the data. Stale data is shown in grey, so that nothing appears healthy. */
function renderDataAge() {
  // Node states are only current while there is a leader.
  const now = Date.now(), isStale = connectionError !== "" || !clusterStatus?.Raft?.Leader || now - lastCurrentAt > STALE_AFTER_MS;
  document.body.classList.toggle("stale", isStale && (clusterStatus !== null || connectionError !== ""));
  const text = clusterStatus === null && !connectionError ? ""
    : !isStale ? "live" : lastCurrentAt > 0 ? `${formatDuration(now - lastCurrentAt)} old` : "last known state";
  if (byId("age").textContent !== text) byId("age").textContent = text;
  byId("age").title = lastCurrentAt > 0 ? `last updated at ${new Date(lastCurrentAt).toLocaleTimeString()}` : "";
}

function renderServices() {
  const list = [];
  let stack = null;
  const found = sortedByName(cluster.Services).filter(([, it]) => serviceMatchesSearch(it));
  found.sort(([, a], [, b]) => compare(a.Stack ?? "", b.Stack ?? ""));
  for (const [id, service] of found) {
    if ((service.Stack ?? null) !== stack) {
      stack = service.Stack ?? null;
      list.push(html("p", { class: "stack" }, `stack ${stack}`));
    }
    const note = degradedReason(service) || service.Image.split("@")[0];
    list.push(html("button", {
      type: "button", class: `service ${serviceStateClass(service)}${selectedId === id ? " chosen" : ""}`, "data-key": id,
      "aria-pressed": selectedId === id, onclick: () => toggleSelection(id, "services"),
    },
    html("span", { class: "dot" }), html("span", { class: "name" }, service.Name),
    html("span", {}, progressText(service)), html("span", { class: "note", title: note }, note)));
    if (selectedId === id && showsDetailsBelow("services")) list.push(details);
  }
  if (cluster.Services.size === 0) list.push(html("p", { class: "empty" }, "No services yet. Create one: swarm service create --name web nginx"));
  else if (found.length === 0) list.push(html("p", { class: "empty" }, "No services match the search."));
  reconcileChildren(byId("services"), list);
}

/**
 * Returns why a service is not in its desired state, or "". The reason in the cluster's status is preferred: it includes advice.
 * @param {Service} service
 */
const degradedReason = (service) => clusterStatus?.Cluster?.Behind?.find((it) => it.Service === service.Name)?.Reason
  || (service.Running < service.Wanted ? service.Reason : "");

/**
 * Returns the live, failed and rejected tasks of known services that satisfy a predicate.
 * @param {(task: Task) => boolean | undefined} predicate
 */
function visibleTasks(predicate) {
  return [...cluster.Tasks].filter(([, task]) =>
    predicate(task) && cluster.Services.has(task.Service) && (task.Live || task.State === "failed" || task.State === "rejected"));
}

/** Returns the endpoints of external services, in the form of tasks. */
function externalEndpoints() {
  return [...cluster.Services].flatMap(([id, service]) => service.Instances.map(/** @returns {TaskEntry} */ (it) =>
    [`${id} ${it.Address}`, { Service: id, ExternalAddress: it.Address, State: it.Health, Error: it.Message }]));
}

function renderNodes() {
  /** @type {Map<string, TaskEntry[]>} */
  const tasksByNode = new Map();
  for (const entry of visibleTasks((task) => task.Live)) {
    const key = entry[1].Node ?? "";
    if (!tasksByNode.has(key)) tasksByNode.set(key, []);
    getExisting(tasksByNode, key).push(entry);
  }
  const total = [...tasksByNode.values()].reduce((sum, tasks) => sum + tasks.length, 0);
  const maxPerNode = Math.max(0, ...[...tasksByNode.values()].map((tasks) => tasks.length));
  const density = cluster.Nodes.size > 20 || maxPerNode > 40 || total > 600 ? "dots" : maxPerNode > 12 ? "cells" : "names";
  byId("nodes").dataset.density = density;
  /** @type {CardModel[]} */
  const models = sortedByName(cluster.Nodes).map(([id, node]) => ({
    key: id, header: [node, usage.Nodes.get(id)], tasks: tasksByNode.get(id) ?? [],
    build: (taskList) => nodeCard(id, node, taskList, density),
  }));
  /** @type {(heading: string, className: string, tasks: TaskEntry[]) => CardModel} */
  const group = (heading, className, tasks) => (
    { key: heading, tasks, build: (taskList) => html("article", { class: className }, html("h2", {}, heading), taskList) });
  const pending = tasksByNode.get("") ?? [];
  if (pending.length > 0) models.unshift(group(`${pending.length} waiting for a node`, "node inactive", pending));
  const external = externalEndpoints();
  if (external.length > 0) models.push(group("outside of the swarm", "node", external));
  const previous = new Map(cards), startedAt = performance.now();
  cards.clear();
  // The least recently checked cards come first, so that the frame budget starves none of them.
  /** @param {CardModel} model */
  const versionOf = (model) => previous.get(model.key)?.version ?? -1;
  for (const { key, header, tasks, build } of [...models].sort((a, b) => versionOf(a) - versionOf(b))) {
    let card = previous.get(key);
    if (card?.version !== stateVersion) {
      if (cards.size > 0 && performance.now() - startedAt > FRAME_BUDGET_MS) {
        // Until a later frame, an existing card stays unchanged and a new card has no tasks.
        card ??= { version: -1, element: build(taskButtons([], density)) };
        scheduleRender();
      } else {
        const shown = tasks.map(([id, task]) => [id, task, taskName(task), isDimmed(task), selectedId === task.Service]);
        const [tasksKey, headerKey] = [JSON.stringify([shown, density]), JSON.stringify([header, density])];
        const taskList = (card?.tasksKey === tasksKey && card.taskList) || taskButtons(tasks, density);
        if (card?.taskList !== taskList || card.headerKey !== headerKey) {
          card = { version: stateVersion, tasksKey, headerKey, taskList, element: build(taskList) };
        }
        card.version = stateVersion;
      }
    }
    cards.set(key, card);
  }
  reconcileChildren(byId("nodes"), models.flatMap((it) => [getExisting(cards, it.key).element, ...(showsDetailsBelow(it.key) ? [details] : [])]));
}

/** @param {Task} task */
const isDimmed = (task) => selectedId ? selectedId !== task.Service : !serviceMatchesSearch(getExisting(cluster.Services, task.Service));

/**
 * @param {string} id
 * @param {ClusterNode} node
 * @param {HTMLElement} taskList
 * @param {Density} density
 */
function nodeCard(id, node, taskList, density) {
  const used = usage.Nodes.get(id);
  /** @param {number} bytes */
  const memoryText = (bytes) => density === "dots" ? `${percent(bytes, node.MemoryBytes)} %`
    : `${gibibytes(bytes)} of ${gibibytes(node.MemoryBytes)} GiB`;
  /** @type {(label: string, value: number, capacity: number, text: string) => HTMLElement[]} */
  const gauge = (label, value, capacity, text) => [
    html("span", {}, label),
    html("meter", { min: 0, max: capacity || 1, value, high: capacity * 0.9, "aria-label": label }),
    html("span", {}, text),
  ];
  const words = [node.State !== "ready" && node.State, node.Availability !== "active" && node.Availability, node.Manager ? "manager" : "worker"];
  return html("article", { class: `node${node.State === "down" ? " down" : ""}${node.Availability !== "active" ? " inactive" : ""}` },
    html("header", {}, html("h2", {}, node.Name), html("span", { class: "facts" }, words.filter(Boolean).join(", "))),
    used && html("div", { class: "gauges" },
      ...gauge("CPU", used.NanoCPUs, node.NanoCPUs, `${percent(used.NanoCPUs, node.NanoCPUs)} %`),
      ...gauge("Memory", used.MemoryBytes, node.MemoryBytes, memoryText(used.MemoryBytes))),
    taskList);
}

/**
 * @param {TaskEntry[]} tasks
 * @param {Density} density
 */
function taskButtons(tasks, density) {
  const named = tasks.map(([id, task]) => ({ id, task, name: taskName(task) })).sort((a, b) => compare(a.name, b.name));
  return html("div", { class: "tasks", role: "group", "aria-label": "tasks" }, ...named.map(({ id, task, name }) => {
    const text = `${name}: ${task.State}${task.Error ? ` (${task.Error})` : ""}`;
    return html("button", {
      type: "button", class: `task ${taskStateClass(task)}${isDimmed(task) ? " dim" : ""}${selectedId === task.Service ? " chosen" : ""}`,
      "aria-label": text, "data-key": id,
    }, density === "dots" ? "" : name);
  }));
}

// There may be thousands of tasks, so their events are delegated to one listener, and tooltips are computed on hover.
/** @type {(event: Event) => HTMLElement | null} */
const taskButtonOf = (event) => targetOf(event).closest(".task");
byId("nodes").addEventListener("click", (event) => {
  const key = taskButtonOf(event)?.dataset.key, cardElement = targetOf(event).closest(".node");
  const entry = [...cards].find(([, card]) => card.element === cardElement);
  if (key) toggleSelection(cluster.Tasks.get(key)?.Service ?? key.split(" ")[0], entry?.[0]);
});
byId("nodes").addEventListener("pointerover", (event) => {
  const button = taskButtonOf(event), used = getOptional(usage.Tasks, button?.dataset.key);
  const load = used ? `, ${(used.NanoCPUs / 1e9).toFixed(2)} cores, ${Math.round(used.MemoryBytes / 2 ** 20)} MiB` : "";
  if (button) button.title = button.getAttribute("aria-label") + load;
});

function renderTaskTable() {
  const shown = [...visibleTasks(() => true), ...externalEndpoints()].filter(([, task]) => !selectedId || task.Service === selectedId)
    .map(([id, task]) => ({
      id, task, name: taskName(task), service: getExisting(cluster.Services, task.Service),
      node: getOptional(cluster.Nodes, task.Node)?.Name ?? (task.ExternalAddress ? "outside" : ""),
    }))
    .filter((it) => serviceMatchesSearch(it.service) || matchesSearch(it.node))
    .sort((a, b) => compare(a.name, b.name));
  const body = shown.map(({ id, task, name, node, service }) => {
    const used = usage.Tasks.get(id);
    return html("tr", {}, html("td", {}, name), html("td", {}, node), html("td", {}, task.State), html("td", {}, service.Image.split("@")[0]),
      html("td", {}, used ? (used.NanoCPUs / 1e9).toFixed(2) : ""), html("td", {}, used ? String(Math.round(used.MemoryBytes / 2 ** 20)) : ""),
      html("td", {}, task.Error));
  });
  const headings = ["Task", "Node", "State", "Image", "Cores", "MiB", "Error"].map((it) => html("th", { scope: "col" }, it));
  byId("table").replaceChildren(html("table", {}, html("thead", {}, html("tr", {}, ...headings)), html("tbody", {}, ...body)));
}

/** Renders the routes of the reverse proxy. */
function renderRoutes() {
  const table = routesTable(html, routes, (row) =>
    selectedId ? row.service === cluster.Services.get(selectedId)?.Name : matchesSearch(row.address, row.service));
  byId("routes").hidden = table === null;
  if (table) byId("routes").replaceChildren(html("h2", {}, "Routes"), table);
}

/** Renders the connections between services, from the nodes' connection tracking, as a left-to-right graph or as a table. */
function renderTraffic() {
  /** @param {string} id A service's ID, or "" for clients outside the cluster. */
  const peerName = (id) => id === "" ? "outside" : cluster.Services.get(id)?.Name ?? "";
  const edges = links.map((it) => ({ ...it, From: it.From ?? "" })).filter((it) => peerName(it.From) && peerName(it.To))
    .filter((it) => [it.From, it.To].some((id) =>
      id !== "" && (selectedId ? id === selectedId : serviceMatchesSearch(getExisting(cluster.Services, id)))));
  byId("traffic").hidden = edges.length === 0;
  if (edges.length === 0) return;
  edges.sort((a, b) => compare(peerName(a.From), peerName(b.From)) || compare(peerName(a.To), peerName(b.To)));
  const heading = html("h2", {}, "Connections between services");
  if (isTableView) {
    const headings = ["From", "To", "Connections"].map((it) => html("th", { scope: "col" }, it));
    const body = edges.map((it) => html("tr", {}, ...[peerName(it.From), peerName(it.To), String(it.Count)].map((text) => html("td", {}, text))));
    byId("traffic").replaceChildren(heading, html("table", {}, html("thead", {}, html("tr", {}, ...headings)), html("tbody", {}, ...body)));
    return;
  }
  // Each service is placed to the right of all its clients. In a cycle, one edge points backwards.
  /** @type {Map<string, number>} */
  const columns = new Map();
  /** @type {Set<string>} */
  const visited = new Set();
  /** @type {(id: string) => number} */
  const assignColumn = (id) => {
    if (columns.has(id)) return getExisting(columns, id);
    if (visited.has(id)) return -1;
    visited.add(id);
    const clientColumns = edges.filter((it) => it.To === id && it.From !== id).map((it) => assignColumn(it.From));
    columns.set(id, 1 + Math.max(-1, ...clientColumns));
    return getExisting(columns, id);
  };
  edges.flatMap((it) => [it.From, it.To]).forEach(assignColumn);
  const [width, height, gap] = [150, 30, 70];
  /** @type {number[]} */
  const columnSizes = [];
  /** @type {Map<string, [x: number, y: number]>} */
  const positions = new Map();
  for (const [id, column] of [...columns].sort(([a], [b]) => compare(peerName(a), peerName(b)))) {
    columnSizes[column] = (columnSizes[column] ?? 0) + 1;
    positions.set(id, [1 + column * (width + gap), 1 + (columnSizes[column] - 1) * (height + 14)]);
  }
  const paths = edges.map((it) => {
    const [[x1, y1], [x2, y2]] = [getExisting(positions, it.From), getExisting(positions, it.To)];
    const isBackEdge = x2 <= x1;
    const [startX, startY, endX, endY] = [isBackEdge ? x1 : x1 + width, y1 + height / 2, isBackEdge ? x2 + width : x2, y2 + height / 2];
    const bend = isBackEdge ? -gap / 2 : gap / 2;
    return svg("path", {
      class: `link${isBackEdge ? " back" : ""}`, "stroke-width": 1 + 1.3 * Math.log10(it.Count),
      d: `M${startX} ${startY}C${startX + bend} ${startY} ${endX - bend} ${endY} ${endX} ${endY}`,
    }, svg("title", {}, `${peerName(it.From)} → ${peerName(it.To)}: ${it.Count}`));
  });
  const peers = [...positions].map(([id, [x, y]]) => {
    const name = peerName(id), service = cluster.Services.get(id);
    const peer = svg("g", {
      class: `peer ${service ? serviceStateClass(service) : ""}${selectedId === id ? " chosen" : ""}`,
      ...(service && { role: "button", tabindex: 0, "aria-label": name, "data-key": `peer ${id}` }),
    }, svg("title", {}, name), svg("rect", { x, y, width, height, rx: 6 }),
    svg("text", { x: x + 10, y: y + 20 }, name.length > 18 ? `${name.slice(0, 17)}…` : name));
    if (service) {
      peer.addEventListener("click", () => toggleSelection(id));
      peer.addEventListener("keydown", (event) => {
        if (event.key === "Enter" || event.key === " ") { event.preventDefault(); toggleSelection(id); }
      });
    }
    return peer;
  });
  const size = [columnSizes.length * (width + gap) - gap + 2, Math.max(...columnSizes.map((it) => it ?? 0)) * (height + 14)];
  byId("traffic").replaceChildren(heading, svg("svg", { width: size[0], height: size[1], viewBox: `0 0 ${size.join(" ")}` }, ...paths, ...peers));
}

function renderDetails() {
  const service = getOptional(cluster.Services, selectedId);
  details.hidden = !service;
  main.classList.toggle("detailed", Boolean(service));
  if (!service) return;
  const isExternal = service.Mode === "external";
  const fields = [
    [isExternal ? "Endpoints" : "Image", service.Image.split("@")[0]], ["Mode", service.Mode],
    [isExternal ? "Healthy" : "Tasks", progressText(service)], ["Ports", service.Ports.join(", ")], ["Networks", service.Networks.join(", ")],
    ["Depends on", (service.DependsOn ?? []).join(", ")], ["Update", service.Message], ["Reason", degradedReason(service)],
  ].filter(([, text]) => text);
  const replicasInput = html("input", {
    type: "number", min: 0, max: 10000, value: replicasDraft ?? service.Replicas, "aria-label": "Replicas", "data-key": "count",
  });
  const scaleButton = html("button", {
    type: "button", "data-key": "scale",
    onclick: () => {
      // The value of a number input with invalid content is the empty string, which must not count as zero.
      if (replicasInput.value !== "") return runAction({ action: "scale", replicas: Number(replicasInput.value) });
      actionError = "invalid replica count: enter a number";
      invalidate();
    },
  }, "Scale");
  replicasInput.addEventListener("input", () => { replicasDraft = replicasInput.value; });
  replicasInput.addEventListener("keydown", (event) => { if (event.key === "Enter") { scaleButton.focus(); scaleButton.click(); } });
  const confirmationDialog = confirmation && html("div", { class: "ask", role: "alertdialog", "aria-label": "Confirmation" },
    html("p", {}, confirmation.prompt),
    html("button", { type: "button", "data-key": "yes", onclick: () => confirmation && runAction({ ...confirmation.action, sure: true }) }, "Yes"),
    html("button", { type: "button", "data-key": "no", onclick: () => { confirmation = null; invalidate(); } }, "No"));
  const canScale = canModify(service) && service.Replicas != null, canRedeploy = canModify(service) && !isExternal;
  details.replaceChildren(
    html("h2", {}, service.Name),
    html("dl", {}, ...fields.flatMap(([name, text]) => [html("dt", {}, name), html("dd", {}, text)])),
    html("div", { class: "actions" },
      canScale && replicasInput,
      canScale && scaleButton,
      canRedeploy && html("button", { type: "button", "data-key": "restart", onclick: () => runAction({ action: "restart" }) },
        service.Mode.endsWith("job") ? "Run again" : "Restart"),
      canRedeploy && html("button", { type: "button", "data-key": "rollback", onclick: () => runAction({ action: "rollback" }) }, "Roll back"),
      html("button", { type: "button", onclick: () => toggleSelection(null) }, "Close")),
    confirmationDialog ?? "", html("p", { class: "error", role: "alert" }, actionError));
}

/**
 * Applies an action to the selected service.
 * @param {Action} action
 */
async function runAction(action) {
  if (isActionInFlight || selectedId === null) return;
  isActionInFlight = true;
  const serviceId = selectedId;
  let error = "", neededConfirmation = null;
  try {
    const response = await sendAction({ ...action, service: serviceId }, getExisting(cluster.Services, serviceId));
    if (response.status === 428) neededConfirmation = { prompt: await response.text(), action };
    else if (!response.ok) error = await response.text();
  } catch (failure) {
    error = String(failure);
  }
  isActionInFlight = false;
  if (selectedId !== serviceId) return;
  [actionError, confirmation] = [error, neededConfirmation];
  if (error === "" && neededConfirmation === null) replicasDraft = null;
  invalidate();
}

/**
 * Selects a service and shows its details, or deselects it if it is already selected.
 * @param {string | null} id The service's ID; null clears the selection.
 * @param {string} anchor The key of the clicked card, or "services" for the service list.
 */
function toggleSelection(id, anchor = "") {
  selectedId = selectedId === id ? null : id;
  [replicasDraft, actionError, confirmation, detailsAnchor, shouldScrollToDetails] = [null, "", null, anchor, true];
  details.replaceChildren();
  invalidate();
}

/** Records a change of state, which the next frame renders. */
function invalidate() {
  stateVersion += 1;
  scheduleRender();
}

function scheduleRender() {
  if (!isRenderScheduled) {
    isRenderScheduled = true;
    requestAnimationFrame(render);
  }
}

/**
 * @template Value
 * @param {Map<string, Value>} map
 * @param {Record<string, Value | null> | undefined} changes The new values by ID; null removes an entry.
 */
function applyChanges(map, changes) {
  for (const [id, value] of Object.entries(changes ?? {})) {
    if (value === null) map.delete(id); else map.set(id, value);
  }
}

/** @param {MapUpdate} update */
function applyMapUpdate(update) {
  if (update.Whole) Object.values(cluster).forEach((map) => map.clear());
  applyChanges(cluster.Nodes, update.Nodes);
  applyChanges(cluster.Services, update.Services);
  applyChanges(cluster.Tasks, update.Tasks);
  if (selectedId && !cluster.Services.has(selectedId)) selectedId = null;
  invalidate();
}

/** @type {{ [Kind in keyof Events]: (payload: Events[Kind]) => void }} */
const eventHandlers = {
  map: applyMapUpdate,
  status(payload) {
    [isSignedOut, clusterStatus, connectionError] = [false, payload, ""];
    if (payload.Raft?.Leader) lastCurrentAt = Date.now();
    else lastCurrentAt ||= Date.parse(payload.Alarms.find((it) => it.Name === "no-quorum")?.Since ?? "") || 0;
  },
  lost(payload) { connectionError = payload.Error; },
  signedOut() {
    [isSignedOut, clusterStatus, connectionError, links, routes] = [true, null, "", [], []];
    applyMapUpdate({ Whole: true });
  },
  usage(payload) {
    for (const kind of /** @type {const} */ (["Nodes", "Tasks"])) {
      usage[kind] = new Map((payload[kind] ?? []).filter((it) => it.Usage.length).map((it) => [it.ID, it.Usage[it.Usage.length - 1]]));
    }
  },
  links(payload) { links = payload.Links; },
  routes(payload) { routes = payload.Routes; },
};

searchInput.addEventListener("input", () => { searchText = searchInput.value.trim().toLowerCase(); invalidate(); });
for (const [id, showsTable] of Object.entries({ "as-map": false, "as-table": true })) {
  byId(id).addEventListener("click", () => {
    isTableView = showsTable;
    if (detailsAnchor !== "services") detailsAnchor = "";
    byId("as-map").setAttribute("aria-pressed", String(!showsTable));
    byId("as-table").setAttribute("aria-pressed", String(showsTable));
    invalidate();
  });
}
addEventListener("pointerdown", () => { isPointerDown = true; });
for (const type of ["pointerup", "pointercancel"]) {
  // The timer lets the click event, which follows this one, run first.
  addEventListener(type, () => setTimeout(() => { isPointerDown = false; invalidate(); }));
}
const prefersDark = matchMedia("(prefers-color-scheme: dark)");
/** @param {"light" | "dark"} theme */
const setTheme = (theme) => { document.documentElement.dataset.theme = theme; };
setTheme(prefersDark.matches ? "dark" : "light");
prefersDark.addEventListener("change", () => setTheme(prefersDark.matches ? "dark" : "light"));
byId("theme").addEventListener("click", () => setTheme(document.documentElement.dataset.theme === "dark" ? "light" : "dark"));
document.addEventListener("keydown", (event) => {
  if (event.key === "/" && !targetOf(event).matches("input")) { event.preventDefault(); searchInput.focus(); }
  if (event.key === "Escape") {
    if (searchInput.value) { searchInput.value = ""; searchText = ""; invalidate(); } else if (selectedId) toggleSelection(null);
  }
});
subscribe((kind, payload) => { eventHandlers[kind](payload); invalidate(); });
setInterval(renderDataAge, 1000);
