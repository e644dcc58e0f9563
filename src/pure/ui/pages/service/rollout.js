// The progress of a rolling update or a rollback, by version.

import { Card } from "../../components/layout.js";
import { Badge, Progress } from "../../components/status.js";
import { Message, RelativeTime } from "../../components/text.js";
import { capitalize, shortImage } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { href } from "../../lib/router.js";
import { UPDATE_NAMES } from "../../lib/service-summary.js";
import { FailedTask } from "./trouble.js";

/** @import { Service, Tone } from "../../types.js" */
/** @import { ServiceDetailResponse, ServiceTaskRow } from "../../api-types.js" */

/** @type {Record<string, Tone>} */
const TONES = { updating: "busy", rollback_started: "busy", paused: "bad", rollback_paused: "bad" };

/** @param {{ label: string, image: string | undefined, tasks: ServiceTaskRow[], total: number, tone: Tone }} props */
function VersionProgress({ label, image, tasks, total, tone }) {
  const running = tasks.filter((task) => task.Role === "serving").length, others = tasks.length - running;
  return html`
    <div class="rollout-version">
      <span><strong>${label}</strong> <code title=${image}>${shortImage(image ?? "")}</code></span>
      <span class="muted">${running} of ${total} running${others > 0 && `, ${others} not ready`}</span>
      <${Progress} label=${label} value=${running} total=${total} tone=${tone} />
    </div>`;
}

/** @param {{ service: Service, detail: ServiceDetailResponse }} props */
export function Rollout({ service, detail }) {
  const { Rollout: rollout, Images: images } = detail, state = rollout?.State ?? "";
  const live = detail.Tasks.filter((task) => task.Role !== "ended");
  const oldVersions = [...new Set(live.filter((task) => task.Outdated).map((task) => task.Spec))].sort((a, b) => b - a);
  const isActive = state in TONES || oldVersions.length > 0;
  if (service.Completed || (!isActive && state !== "rollback_completed")) return null;
  const cause = state.startsWith("rollback") && detail.Tasks.find((task) => task.Outdated && ["failed", "rejected"].includes(task.State));
  const time = rollout?.CompletedAt ?? rollout?.StartedAt, message = rollout?.Message ?? "";
  const title = html`Rollout ${rollout && html`<${Badge} tone=${TONES[state] ?? "idle"}>${UPDATE_NAMES[state]}<//>`}`;
  return html`
    <${Card} title=${title} actions=${html`<a href=${href(["services", service.Name, "configuration"])}>What changed</a>`}>
      ${time && html`
        <p class="muted">
          ${!detail.Condition.Problem?.includes(message) && html`<${Message} text=${`${capitalize(message)}. `} />`}
          ${rollout?.CompletedAt ? "Ended" : "Started"} <${RelativeTime} time=${time} />.
        </p>`}
      ${isActive && html`
        <${VersionProgress} label=${state.startsWith("rollback") ? "Restored version" : "New version"} image=${images[detail.CurrentSpec]}
          tasks=${live.filter((task) => !task.Outdated)} total=${service.Wanted} tone=${TONES[state] ?? "busy"} />`}
      ${oldVersions.map((number) => html`
        <${VersionProgress} key=${number} label="Old version" image=${images[number]} tasks=${live.filter((task) => task.Spec === number)}
          total=${service.Wanted} tone="idle" />`)}
      ${cause && html`<${FailedTask} task=${cause} />`}
    <//>`;
}
