// Preact with tagged templates in place of JSX. Interpolated strings are always rendered as text.

import htm from "../vendor/htm.js";
import { h } from "../vendor/preact.js";

export { useCallback, useEffect, useId, useLayoutEffect, useMemo, useRef, useState } from "../vendor/preact-hooks.js";

/** @type {(strings: TemplateStringsArray, ...values: unknown[]) => import("../types.js").Children} */
export const html = htm.bind(h);

/**
 * Joins the class names that are set.
 * @param {(string | false | null | undefined)[]} names
 */
export const classes = (...names) => names.filter(Boolean).join(" ");
