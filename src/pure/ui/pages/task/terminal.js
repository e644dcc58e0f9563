// The tab with a shell in one of a task's containers, or with its database's client. It connects only when the user asks for it.

import { valueOf } from "../../components/form.js";
import { Card, EmptyState, Notice } from "../../components/layout.js";
import { Badge } from "../../components/status.js";
import { CommandLine, Message } from "../../components/text.js";
import { capitalize, command } from "../../lib/format.js";
import { html, useEffect, useState } from "../../lib/html.js";
import { useQueryParameter } from "../../lib/router.js";
import { openTerminalSession } from "./terminal-session.js";

/** @import { Terminal } from "../../vendor/xterm.js" */
/** @import { TaskDetailsResponse } from "../../api-types.js" */
/** @import { TerminalEnd, TerminalTarget } from "./types.js" */

/**
 * Returns why no shell can be opened in a task, or "".
 * @param {TaskDetailsResponse} task
 */
function obstacleOf(task) {
  if (task.TerminalDenial) return task.TerminalDenial;
  if (task.Paused) return "The task is paused. Resume it to open a terminal.";
  if (["starting", "running"].includes(task.State)) return "";
  const oneOff = command("run", "--like", task.Service, "--", "sh");
  return `The task is not running. \`${oneOff}\` opens a shell in a temporary copy of it.`;
}

/**
 * @param {TerminalTarget | null} request A new object opens a new session, and `null` closes it.
 * @param {Terminal | null} terminal
 */
function useSession(request, terminal) {
  const [state, setState] = useState(/** @type {{ request?: object, shell?: string, end?: TerminalEnd }} */ ({}));
  useEffect(() => {
    if (!request || !terminal) return undefined;
    terminal.reset();
    terminal.focus();
    return openTerminalSession(terminal, request, {
      onStart: (shell) => setState({ request, shell }),
      onEnd: (end) => setState({ request, end }),
    });
  }, [request, terminal]);
  return state.request === request ? state : {};
}

/** @param {{ task: TaskDetailsResponse }} props */
export function TaskTerminal({ task }) {
  const [chosen, choose] = useQueryParameter("container");
  const [request, setRequest] = useState(/** @type {TerminalTarget | null} */ (null));
  const [hasFrame, setHasFrame] = useState(false);
  const [terminal, setTerminal] = useState(/** @type {Terminal | null} */ (null));
  const { shell, end } = useSession(request, terminal);
  const containers = task.Containers.filter((it) => it.Role !== "init" || task.State !== "running");
  const container = containers.find((it) => it.Name === chosen)?.Name ?? "";
  const obstacle = obstacleOf(task), isOpen = request !== null && !end;
  if (obstacle && !hasFrame) {
    return html`<${Card}><${EmptyState} icon="terminal" title="No terminal is available"><${Message} text=${obstacle} /><//><//>`;
  }
  /** @param {Omit<TerminalTarget, "task">} target */
  const connect = (target) => { setHasFrame(true); setRequest({ ...target, task: task.ID }); };
  /** @param {Event} event */
  const attach = ({ currentTarget: frame }) =>
    setTerminal(/** @type {{ terminal?: Terminal } | null} */ (/** @type {HTMLIFrameElement} */ (frame).contentWindow)?.terminal ?? null);
  const controls = html`
    ${containers.length > 1 && html`
      <select aria-label="Container" disabled=${isOpen} value=${isOpen ? request.container ?? "" : container}
        onChange=${(/** @type {Event} */ event) => choose(valueOf(event))}>
        ${containers.map(({ Name: name, Role: role }) => html`<option value=${name}>${name ? `${name} (${role})` : "main container"}</option>`)}
      </select>`}
    <button type="button" class=${isOpen ? undefined : "primary"} disabled=${!isOpen && obstacle !== ""}
      onClick=${isOpen ? () => setRequest(null) : () => connect({ container })}>${isOpen ? "Disconnect" : "Connect"}</button>
    ${task.Database && !isOpen && html`
      <button type="button" disabled=${obstacle !== ""} onClick=${() => connect({ database: true })}>Database console</button>`}`;
  const equivalent = command("exec", "-it", container ? `${task.ID}/${container}` : task.ID, "--", (!request?.database && shell) || "sh");
  if (!hasFrame) {
    return html`
      <${Card}>
        <${EmptyState} icon="terminal" title="Open a shell in ${task.Name}" command=${equivalent}>
          <div class="stacked">
            <span>The session is recorded in the audit log, without its input and output. Its processes end when you leave this page.</span>
            <div class="row task-terminal-start">${controls}</div>
          </div>
        <//>
      <//>`;
  }
  return html`
    <section class="card task-terminal">
      <div class="card-header">
        <div class="row" role="status">
          <${Badge} tone=${shell ? "good" : isOpen ? "busy" : "idle"}>${shell ? `connected to ${shell}` : isOpen ? "connecting" : "disconnected"}<//>
          <span class="muted"><kbd>Shift Tab</kbd> leaves the terminal, <kbd>Ctrl V</kbd> pastes</span>
        </div>
        <div class="row">${controls}</div>
      </div>
      ${end && html`
        <div role="alert"><${Notice} tone=${end.Reason === "exited" ? "idle" : "warning"}><${Message} text=${capitalize(end.Message)} /><//></div>`}
      <iframe src="terminal.html" title="Terminal of ${task.Name}" onLoad=${attach}></iframe>
      ${!request?.database && html`<${CommandLine} command=${equivalent} />`}
    </section>`;
}
