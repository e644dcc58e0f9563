// The tab with a terminal in one of a service's running tasks.

import { Card, EmptyState, Loaded } from "../../components/layout.js";
import { apiPath } from "../../lib/api.js";
import { command } from "../../lib/format.js";
import { html, useRef } from "../../lib/html.js";
import { useResource } from "../../lib/resource.js";
import { TaskTerminal } from "../task/terminal.js";

/** @import { ServiceDetailResponse, TaskDetailsResponse } from "../../api-types.js" */

/** @param {{ detail: ServiceDetailResponse }} props */
export function ServiceTerminal({ detail }) {
  // The last task stays while there is no other, so that the terminal keeps its output.
  const last = useRef(/** @type {TaskDetailsResponse | undefined} */ (undefined));
  const running = detail.Tasks.filter((task) => ["serving", "starting"].includes(task.Role) && ["starting", "running"].includes(task.State));
  const id = (running.find((task) => task.ID === last.current?.ID) ?? running[0] ?? last.current)?.ID;
  const resource = useResource(id ? apiPath`/x/v1/tasks/${id}` : null);
  last.current = resource.data ?? last.current;
  if (last.current) return html`<${TaskTerminal} task=${last.current} />`;
  return id ? html`<${Loaded} resource=${resource} />` : html`
    <${Card}>
      <${EmptyState} icon="terminal" title="No task is running" command=${command("run", "--like", detail.Name, "--", "sh")}>
        This command opens a shell in a temporary task.
      <//>
    <//>`;
}
