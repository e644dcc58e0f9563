// Connects a terminal emulator to a shell in a task's container. src/pure/api_types/tasks/terminal.rs describes the messages.

import { apiPath, openWebSocket, withQuery } from "../../lib/api.js";

/** @import { Terminal } from "../../vendor/xterm.js" */
/** @import { TerminalEvent } from "../../api-types.js" */
/** @import { TerminalEnd, TerminalTarget } from "./types.js" */

/** The largest message with input. The manager accepts 64 KiB. */
const INPUT_MESSAGE_BYTES = 16 * 1024;
/** The time without a message after which the connection counts as lost. The manager sends a heartbeat every 10 s. */
const SILENCE_TIMEOUT_MS = 40000;

/**
 * Opens a session, and returns a function that ends it.
 * @param {Terminal} terminal
 * @param {TerminalTarget} target
 * @param {{ onStart: (shell: string) => void, onEnd: (end: TerminalEnd) => void }} listeners
 */
export function openTerminalSession(terminal, { task, container, database }, { onStart, onEnd }) {
  const socket = openWebSocket(withQuery(apiPath`/x/v1/tasks/${task}/terminal`, { container, database }));
  socket.binaryType = "arraybuffer";
  /** @type {Uint8Array<ArrayBuffer>[]} The input that does not fit into the flow control window yet. */
  const unsent = [];
  let windowBytes = 0, silenceTimer = 0, wasOpen = false;

  /** @param {object} message */
  const request = (message) => { if (socket.readyState === WebSocket.OPEN) socket.send(JSON.stringify(message)); };
  const resize = () => request({ Request: "resize", Width: terminal.cols, Height: terminal.rows });
  const sendInput = () => {
    while (unsent.length > 0 && unsent[0].length <= windowBytes) {
      windowBytes -= unsent[0].length;
      socket.send(unsent[0]);
      unsent.shift();
    }
  };
  /** @param {Uint8Array<ArrayBuffer>} bytes */
  const queueInput = (bytes) => {
    for (let start = 0; start < bytes.length; start += INPUT_MESSAGE_BYTES) unsent.push(bytes.subarray(start, start + INPUT_MESSAGE_BYTES));
    sendInput();
  };
  const subscriptions = [
    terminal.onData((text) => queueInput(new TextEncoder().encode(text))),
    terminal.onBinary((text) => queueInput(Uint8Array.from(text, (character) => character.charCodeAt(0)))),
    terminal.onResize(resize),
  ];
  const close = () => {
    clearTimeout(silenceTimer);
    subscriptions.forEach((subscription) => subscription.dispose());
    terminal.options.disableStdin = true;
    socket.onclose = socket.onmessage = null;
    socket.close();
  };
  /** @param {TerminalEnd} outcome */
  const end = (outcome) => { close(); onEnd(outcome); };
  const endWithoutReason = () => end(wasOpen
    ? { Reason: "disconnected", Message: "the connection to the manager was closed: it may have restarted, or your account's permissions have changed" }
    : { Reason: "failed", Message: "the manager did not accept the connection: check that the task still runs and that the cluster has a quorum" });
  const expectMessage = () => {
    clearTimeout(silenceTimer);
    silenceTimer = setTimeout(endWithoutReason, SILENCE_TIMEOUT_MS);
  };

  /** @param {TerminalEvent} event */
  const handleEvent = (event) => {
    if (event.Event === "ended") return end(event);
    if (event.Event === "heartbeat") return request({ Request: "acknowledge", Bytes: 0 });
    if (event.Event === "started") {
      resize();
      onStart(event.Shell);
    }
    windowBytes += event.Event === "started" ? event.Window : event.Bytes;
    return sendInput();
  };
  socket.onopen = () => { wasOpen = true; };
  socket.onclose = endWithoutReason;
  socket.onmessage = ({ data }) => {
    expectMessage();
    if (typeof data === "string") handleEvent(JSON.parse(data));
    else terminal.write(new Uint8Array(data), () => request({ Request: "acknowledge", Bytes: data.byteLength }));
  };
  terminal.options.disableStdin = false;
  expectMessage();
  return close;
}
