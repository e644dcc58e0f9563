// The health of a stack, from what the manager reports of its services.

import { Badge } from "../../components/status.js";
import { serviceTone, worstTone } from "../../lib/health.js";
import { html } from "../../lib/html.js";

/** @import { Service } from "../../types.js" */

/** @param {Service[]} services */
export const stackTone = (services) => worstTone(services.map(serviceTone));

/** @param {{ services: Service[] }} props */
export function StackHealth({ services }) {
  const tone = stackTone(services), count = services.filter((service) => serviceTone(service) === tone).length;
  const share = `${count} of ${services.length}`;
  const text = { bad: `${share} failing`, warning: `${share} degraded`, busy: `${share} in progress`, good: "healthy", idle: "stopped" }[tone];
  return html`<${Badge} tone=${tone}>${services.length === 0 ? "no services" : text}<//>`;
}
