// An alarm with its cause and remedy.

import { html } from "../lib/html.js";
import { Notice } from "./layout.js";
import { Message, RelativeTime } from "./text.js";

/** @import { StatusAlarm } from "../api-types.js" */
/** @import { Children, Tone } from "../types.js" */

/**
 * @param {StatusAlarm} alarm
 * @returns {Tone}
 */
export const alarmTone = (alarm) => (alarm.Severity === "critical" ? "bad" : "warning");

/** @param {{ alarm: StatusAlarm, subject?: Children, links?: Children }} props `subject` names the alarm's object, unless the page is about it. */
export const AlarmNotice = ({ alarm, subject, links }) => html`
  <${Notice} tone=${alarmTone(alarm)} title=${html`${subject}${subject && ": "}${alarm.Name}`}
    actions=${html`<span class="muted"><${RelativeTime} time=${alarm.Since} /></span>${links}`}>
    <${Message} text=${alarm.Text} />
  <//>`;
