// An alarm with its cause and remedy.

import { html } from "../lib/html.js";
import { Notice } from "./layout.js";
import { Message, RelativeTime } from "./text.js";

/** @import { Alarm, Children, Tone } from "../types.js" */

/**
 * @param {Alarm} alarm
 * @returns {Tone}
 */
export const alarmTone = (alarm) => (alarm.Severity === "critical" ? "bad" : "warning");

/** @param {{ alarm: Alarm, subject?: Children }} props `subject` names the alarm's object, unless the page is about that object. */
export const AlarmNotice = ({ alarm, subject }) => html`
  <${Notice} tone=${alarmTone(alarm)} title=${html`${subject}${subject && ": "}${alarm.Name}`}
    actions=${html`<span class="muted"><${RelativeTime} time=${alarm.Since} /></span>`}>
    <${Message} text=${alarm.Text} />
  <//>`;
