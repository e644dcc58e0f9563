// The output of a commit's build and deploy.

import { replaceFlagAdvice } from "../../../lib/flag-advice.js";
import { html, useLayoutEffect, useRef } from "../../../lib/html.js";

const BOTTOM_TOLERANCE_PX = 24;

/** @param {string} commit */
export const shortCommit = (commit) => commit.slice(0, 12);

/**
 * Stays at the newest line, unless the user has scrolled up.
 * @param {{ text?: string }} props
 */
export function DeployOutput({ text }) {
  const block = useRef(/** @type {HTMLElement | null} */ (null)), isAtBottom = useRef(true);
  useLayoutEffect(() => { if (isAtBottom.current) block.current?.scrollTo({ top: block.current.scrollHeight }); }, [text]);
  /** @param {{ currentTarget: HTMLElement }} event */
  const onScroll = ({ currentTarget: it }) => { isAtBottom.current = it.scrollHeight - it.scrollTop - it.clientHeight < BOTTOM_TOLERANCE_PX; };
  return html`
    <pre ref=${block} class="code-block deploy-output" role="group" aria-label="Output" aria-live="off" tabindex="0"
      onScroll=${onScroll}>${text ? replaceFlagAdvice(text) : "No output yet."}</pre>`;
}
