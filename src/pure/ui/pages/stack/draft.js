// Edited stack files that are not deployed yet. They are kept in the tab's session storage, so that they survive a reload.

import { useState } from "../../lib/html.js";
import { account } from "../../lib/session.js";

/** @import { DeployFile } from "../../api-types.js" */

/** @typedef {{ files: DeployFile[], base: number | null }} Draft The files, and the deploy whose files were edited. */

/**
 * Returns the account's draft for a stack, and a function that replaces or discards it.
 * @param {string} stack The empty name stands for a new stack.
 * @returns {[Draft | null, (draft: Draft | null) => void]}
 */
export function useDraft(stack) {
  const key = JSON.stringify(["swarm-draft", account.value?.Name, stack]);
  const [draft, setDraft] = useState(() => /** @type {Draft | null} */ (JSON.parse(sessionStorage.getItem(key) ?? "null")));
  return [draft, (next) => {
    setDraft(next);
    if (next) sessionStorage.setItem(key, JSON.stringify(next));
    else sessionStorage.removeItem(key);
  }];
}
