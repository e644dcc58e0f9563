// The containers of a task, with their probes, health checks and mounts.

import { Card } from "../../components/layout.js";
import { VolumeLink } from "../../components/links.js";
import { Badge } from "../../components/status.js";
import { Table } from "../../components/table.js";
import { Message, RelativeTime } from "../../components/text.js";
import { capitalize, formatBytes, shortImage } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { describeExit } from "./state.js";

/** @import { Column } from "../../components/table.js" */
/** @import { Resource } from "../../lib/resource.js" */
/** @import { Children, Tone } from "../../types.js" */
/** @import { TaskCheckState, TaskContainerSpec, TaskContainerState, TaskDetailsResponse } from "../../api-types.js" */

/** @type {Record<TaskCheckState, Tone>} */
const CHECK_TONES = { passing: "good", waiting: "busy", failing: "bad", inactive: "idle" };

/** @param {{ task: TaskDetailsResponse, states: Resource<TaskContainerState[]> }} props */
export function Containers({ task, states }) {
  /** @param {TaskContainerSpec} container */
  const stateCell = ({ Name: name }) => {
    const state = states.data?.find((it) => it.Name === name);
    if (!state) return html`<span class="muted">${!states.data ? "unknown" : task.Live ? "not created yet" : "no container"}</span>`;
    const tone = state.State === "running" ? "good" : task.Live && state.Exit?.Code ? "bad" : "idle";
    return html`<${Badge} tone=${tone}>${state.State}<//> ${state.Exit && html`<div class="muted">${describeExit(state.Exit)}</div>`}`;
  };
  /** @type {Column<TaskContainerSpec>[]} */
  const columns = [
    { label: "Container", cell: (it) => html`<strong>${it.Name || "main"}</strong> ${it.Name && html`<${Badge}>${it.Role}<//>`}` },
    { label: "State", cell: stateCell },
    { label: "Image", cell: (it) => html`<code title=${it.Image}>${shortImage(it.Image)}</code>` },
    { label: "Memory limit", isNumeric: true, isSecondary: true, cell: (it) => (it.MemoryLimit > 0 ? formatBytes(it.MemoryLimit) : "none") },
  ];
  return html`
    <${Card} title="Containers">
      ${states.error && html`<p class="muted">The node does not report its containers: <${Message} text=${states.error.message} /></p>`}
      <${Table} label="Containers" columns=${columns} rows=${task.Containers} rowKey=${(/** @type {TaskContainerSpec} */ it) => it.Name} />
    <//>`;
}

/** @param {{ task: TaskDetailsResponse, states: TaskContainerState[] }} props */
export function Checks({ task, states }) {
  /** @typedef {{ name: string, definition: string, state: TaskCheckState, result: Children }} Check */
  /** @type {Check[]} */
  const checks = [
    ...task.Probes.map((probe) => ({ name: `${capitalize(probe.Kind)} probe`, definition: probe.Definition, state: probe.State, result: probe.Reason })),
    ...states.flatMap(({ Name: name, HealthCheck: check }) => (!check ? [] : {
      name: name ? `Health check of ${name}` : "Health check", definition: check.Command, state: check.State,
      result: check.CheckedAt && html`exit code ${check.ExitCode}, <${RelativeTime} time=${check.CheckedAt} />${check.Output && html`<div><code>${check.Output}</code></div>`}`,
    })),
  ];
  /** @type {Column<Check>[]} */
  const columns = [
    { label: "Check", cell: (it) => html`<strong>${it.name}</strong><div class="muted"><code>${it.definition}</code></div>` },
    {
      label: "Last result",
      cell: (it) => html`
        <${Badge} tone=${task.Live ? CHECK_TONES[it.state] : "idle"}>${it.state}<//>
        ${it.result && html`<div class="muted task-check-result">${it.result}</div>`}`,
    },
  ];
  const empty = html`<p class="muted">This task has no probe and no health check, so it gets traffic as soon as its container starts.</p>`;
  return html`
    <${Card} title="Probes and health checks">
      <${Table} label="Probes and health checks" columns=${columns} rows=${checks} rowKey=${(/** @type {Check} */ it) => it.name} empty=${empty} />
    <//>`;
}

/** @param {{ task: TaskDetailsResponse }} props */
export function Mounts({ task }) {
  const mounts = task.Containers.flatMap(({ Name: name, Mounts: all }) => all.map((mount) => ({ ...mount, container: name || "main" })));
  /** @typedef {(typeof mounts)[number]} Mount */
  /** @type {(Column<Mount> | false)[]} */
  const columns = [
    { label: "Source", cell: (it) => (it.Volume ? html`<${VolumeLink} name=${it.Volume} />` : html`<${Badge}>${it.Type}<//> <code>${it.Source}</code>`) },
    { label: "Mounted at", cell: (it) => html`<code>${it.Target}</code> ${it.ReadOnly && html`<${Badge}>read-only<//>`}` },
    task.Containers.length > 1 && { label: "Container", cell: (it) => it.container },
  ];
  return mounts.length > 0 && html`
    <${Card} title="Volumes and mounts">
      <${Table} label="Volumes and mounts" columns=${columns} rows=${mounts} rowKey=${(/** @type {Mount} */ it) => `${it.container} ${it.Target}`} />
    <//>`;
}
