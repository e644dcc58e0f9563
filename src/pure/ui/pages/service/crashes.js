// The failed tasks that the cluster has kept of a service, each with its exit status and last output.

import { Card } from "../../components/layout.js";
import { useFolded } from "../../components/problem.js";
import { Message, RelativeTime } from "../../components/text.js";
import { html, useState } from "../../lib/html.js";
import { href } from "../../lib/router.js";
import { FailedTask } from "./trouble.js";

/** @import { ServiceDetailResponse, ServiceTaskRow } from "../../api-types.js" */

/** @param {{ task: ServiceTaskRow, startsOpen: boolean }} props The output is read only while it is open. */
function Crash({ task, startsOpen }) {
  const [isOpen, setOpen] = useState(startsOpen);
  return html`
    <details class="crash" open=${isOpen} onToggle=${(/** @type {ToggleEvent} */ event) => setOpen(event.newState === "open")}>
      <summary><strong><${RelativeTime} time=${task.Since} /></strong> · ${task.Name}${task.ExitCode !== null && ` · status ${task.ExitCode}`}</summary>
      ${isOpen && html`
        <div class="stacked">
          <${FailedTask} task=${task} />
          <p class="muted"><${Message} text=${task.Error} /> · <a href=${href(["tasks", task.ID, "logs"])}>All output</a></p>
        </div>`}
    </details>`;
}

/** @param {{ detail: ServiceDetailResponse }} props */
export function Crashes({ detail }) {
  // The page's notice shows the failure that is the present problem.
  const current = detail.Condition.Problem ? detail.Condition.FailedTasks[0] : undefined;
  const failed = detail.Tasks.filter((task) => task.State === "failed" && task.ID !== current);
  const [shown, more] = useFolded(failed.sort((a, b) => Date.parse(b.Since) - Date.parse(a.Since)));
  return failed.length > 0 && html`
    <${Card} title="Earlier crashes">
      ${shown.map((task, index) => html`<${Crash} key=${task.ID} task=${task} startsOpen=${index === 0 && !current} />`)}${more}
    <//>`;
}
