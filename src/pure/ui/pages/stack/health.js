// The health of a stack.

import { Badge } from "../../components/status.js";
import { stackHealth } from "../../lib/health.js";
import { html } from "../../lib/html.js";

/** @param {string} stack */
export const stackTone = (stack) => stackHealth(stack).Tone;

/** @param {{ stack: string }} props */
export const StackHealth = ({ stack }) => html`<${Badge} tone=${stackTone(stack)}>${stackHealth(stack).Label}<//>`;
