// The schedule and the past runs of a cron job.

import { Card, EmptyState, Stat } from "../../components/layout.js";
import { Badge } from "../../components/status.js";
import { Table } from "../../components/table.js";
import { Message, RelativeTime } from "../../components/text.js";
import { command, formatDuration, formatTime, plural } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { href } from "../../lib/router.js";

/** @import { Column } from "../../components/table.js" */
/** @import { CronJobDetail, CronJobRunRow, ServiceDetailResponse } from "../../api-types.js" */

/** The number of a run's tasks whose logs are linked. */
const LINKED_TASKS = 4;

/** @param {CronJobRunRow} run */
const outcomeOf = (run) => (!run.Ended ? "running" : run.Error ? "failed" : "complete");

/** @param {{ cron: CronJobDetail }} props */
export function Schedule({ cron }) {
  const [last] = cron.Runs;
  const next = cron.Next ? html`<${RelativeTime} time=${cron.Next} />` : cron.Suspended ? "suspended" : "none";
  return html`
    <div class="stats">
      <${Stat} label="Schedule" value=${cron.Schedule ?? "none"}>minute, hour, day, month, weekday<//>
      <${Stat} label="Next run" value=${next}>${cron.Next && formatTime(cron.Next)}<//>
      <${Stat} label="Last run" value=${last ? outcomeOf(last) : "none yet"} tone=${last?.Error ? "bad" : undefined}>
        ${last?.Began && html`<${RelativeTime} time=${last.Began} />`}
      <//>
    </div>`;
}

/** @param {{ detail: ServiceDetailResponse }} props */
export function Runs({ detail }) {
  const cron = detail.Cron;
  if (!cron) return html`<${Card}><${EmptyState} title="This service has no schedule">Only cron jobs keep a list of runs.<//><//>`;
  const lastEnded = cron.Runs.find((run) => run.Ended);
  /** @type {Column<CronJobRunRow>[]} */
  const columns = [
    { label: "Run", cell: (run) => run.Number },
    {
      label: "Outcome",
      cell: (run) => html`
        <${Badge} tone=${!run.Ended ? "busy" : run !== lastEnded ? "idle" : run.Error ? "bad" : "good"}>${outcomeOf(run)}<//>
        ${run.Error && html`<div class="muted service-problem"><${Message} text=${run.Error} /></div>`}
        ${run.Skipped > 0 && html`<div class="muted service-problem">${plural(run.Skipped, "later run")} skipped</div>`}`,
    },
    { label: "Started", cell: (run) => run.Began && html`<${RelativeTime} time=${run.Began} />` },
    { label: "Trigger", isSecondary: true, cell: (run) => (run.Due ? "schedule" : "manual") },
    { label: "Duration", isNumeric: true, isSecondary: true, cell: (run) => run.Began && run.Ended && formatDuration(Date.parse(run.Ended) - Date.parse(run.Began)) },
    {
      label: "Logs",
      cell: (run) => {
        const tasks = detail.Tasks.filter((task) => task.Run === run.Number).slice(0, LINKED_TASKS);
        if (tasks.length === 0) return html`<span class="muted">${run.Ended && "no longer kept"}</span>`;
        return html`<div class="row">${tasks.map((task) => html`<a href=${href(["tasks", task.ID, "logs"])}>${tasks.length > 1 ? task.Name : `Logs of run ${run.Number}`}</a>`)}</div>`;
      },
    },
  ];
  const empty = html`<${EmptyState} title="No runs yet" command=${command("service", "run", detail.Name)}>The first run starts on schedule, or when you start it.<//>`;
  return html`
    <${Schedule} cron=${cron} />
    <${Card} title="Runs"><${Table} label="Runs" columns=${columns} rows=${cron.Runs} rowKey=${(/** @type {CronJobRunRow} */ run) => run.Number} empty=${empty} /><//>`;
}
