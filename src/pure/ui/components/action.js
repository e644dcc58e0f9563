// The dialog through which every change is made. It shows the equivalent command, and the plan before anything is changed.

import { messageOf } from "../lib/api.js";
import { useConnection } from "../lib/cluster.js";
import { classes, html, useEffect, useId, useLayoutEffect, useRef, useState } from "../lib/html.js";
import { refreshResources } from "../lib/resource.js";
import { Store, useStore } from "../lib/store.js";
import { Field, TextInput } from "./form.js";
import { Notice } from "./layout.js";
import { CommandLine, Message } from "./text.js";

/** @import { Children } from "../types.js" */

/**
 * @template Values
 * @typedef {object} Action
 * @property {string} title Names the change and its object, such as "Scale shop_web".
 * @property {string} confirmLabel The text of the button that makes the change, such as "Scale".
 * @property {boolean} [isDestructive]
 * @property {string} [confirmName] The name that the user must type first. Every change that destroys data has one.
 * @property {boolean} [isWide] Makes room for differences and tables.
 * @property {Values} [values] The initial values of the form.
 * @property {(values: Values, update: (changes: Partial<Values>) => void) => Children} [form] Text and inputs.
 * @property {(values: Values) => boolean} [isComplete] Whether the form can be confirmed.
 * @property {() => Action<any>} [back] Returns the step before this one.
 * @property {(values: Values) => string} command
 * @property {(values: Values) => Promise<Children>} [plan] Says what will happen. It is called again when the values change, and the
 *   change cannot be confirmed until it has succeeded for the current values.
 * @property {(values: Values, showProgress: (progress: Children) => void) => Promise<Children>} run Makes the change. A string
 *   closes the dialog and is announced. Anything else, such as a new token, stays in the dialog until the user closes it.
 */

/** A result of `run` that replaces the dialog with that of another action. */
export class NextStep {
  /** @param {Action<any>} action */
  constructor(action) {
    this.action = action;
  }
}

const PLAN_DELAY_MS = 250;
const ANNOUNCEMENT_MS = 6000;
const openedAction = new Store(/** @type {Action<any> | null} */ (null));
const announcement = new Store("");
let announcementTimer = 0;

/**
 * Shows a message for `ANNOUNCEMENT_MS`, in place of the one before it.
 * @param {string} text
 */
function announce(text) {
  clearTimeout(announcementTimer);
  announcement.set(text);
  announcementTimer = setTimeout(() => announcement.set(""), ANNOUNCEMENT_MS);
}

/**
 * Opens the dialog of an action. It stays open when live updates remove the button that has opened it.
 * @template Values
 * @param {Action<Values>} action
 */
export const openAction = (action) => openedAction.set(action);

/**
 * A button that opens the dialog of an action. One that cannot be used stays reachable by keyboard and touch, and says why when pressed.
 * @param {object} props
 * @param {() => Action<any>} props.action
 * @param {"primary" | "danger" | "quiet"} [props.kind]
 * @param {string} [props.label] The accessible name, where the text does not name the object.
 * @param {string | false | null} [props.disabledReason] Why the action is not possible, such as a role that the account lacks.
 * @param {Children} [props.children]
 */
export function ActionButton({ action, kind, label, disabledReason, children }) {
  const { isStale } = useConnection();
  const reason = disabledReason || (isStale ? "Changes need a connection to a manager, and a quorum." : undefined);
  return html`
    <button type="button" class=${kind} aria-haspopup="dialog" aria-label=${label} aria-disabled=${reason && "true"} title=${reason}
      onClick=${() => (reason ? announce(reason) : openAction(action()))}>
      ${children}
    </button>`;
}

/**
 * Returns the plan for the current values, or `null` while it is being computed.
 * @param {Action<any>} action
 * @param {unknown} values
 * @param {number} attempt The plan is computed again after a failed attempt.
 */
function usePlan(action, values, attempt) {
  const [plan, setPlan] = useState(/** @type {{ values: unknown, attempt: number, content?: Children, error?: string } | null} */ (null));
  useEffect(() => {
    let isCurrent = true;
    const compute = () => action.plan?.(values).then((content) => ({ content }), (error) => ({ error: messageOf(error) }))
      .then((outcome) => { if (isCurrent) setPlan({ values, attempt, ...outcome }); });
    const timer = setTimeout(compute, plan ? PLAN_DELAY_MS : 0);
    return () => { isCurrent = false; clearTimeout(timer); };
  }, [values, attempt]);
  return plan && plan.values === values && plan.attempt === attempt ? plan : null;
}

/** @param {{ action: Action<any> }} props */
function ActionDialog({ action }) {
  const dialog = useRef(/** @type {HTMLDialogElement | null} */ (null));
  const titleId = useId();
  const [values, setValues] = useState(action.values ?? {});
  const [phase, setPhase] = useState(/** @type {"editing" | "running" | "done"} */ ("editing"));
  const [output, setOutput] = useState(/** @type {Children} */ (null));
  const [failure, setFailure] = useState({ message: "", attempt: 0 });
  const plan = usePlan(action, values, failure.attempt);
  const [typedName, setTypedName] = useState("");
  const isNameConfirmed = !action.confirmName || typedName.trim() === action.confirmName;
  const canConfirm = phase === "editing" && isNameConfirmed && action.isComplete?.(values) !== false && (!action.plan || (plan !== null && !plan.error));
  useLayoutEffect(() => {
    dialog.current?.showModal();
    // The focus starts on the first input or on Cancel, so that a repeated Enter changes nothing. A review starts at its first lines.
    /** @type {HTMLElement | null | undefined} */ (dialog.current?.querySelector(action.back ? ".code-block" : "input, select, textarea, .cancel"))?.focus();
  }, []);

  /** @param {Action<any> | undefined} step */
  const goTo = (step) => {
    if (!step || !dialog.current?.open) return;
    // Closing returns the focus to the button, to which the next dialog then returns it too.
    dialog.current.close();
    openAction(step);
  };
  /** @param {Event} event */
  const confirm = async (event) => {
    event.preventDefault();
    if (!canConfirm) return;
    setPhase("running");
    setFailure({ ...failure, message: "" });
    try {
      const result = await action.run(values, setOutput);
      if (result instanceof NextStep) {
        goTo(result.action);
        return;
      }
      if (typeof result === "string" || !dialog.current?.open) {
        announce(typeof result === "string" ? result : `${action.title}: done.`);
        dialog.current?.close();
      }
      setOutput(result);
      setPhase("done");
    } catch (error) {
      if (!dialog.current?.open) announce(`${action.title} has failed: ${messageOf(error)}`);
      setFailure({ message: messageOf(error), attempt: failure.attempt + 1 });
      setPhase("editing");
    }
    refreshResources();
  };
  /** @param {object} changes */
  const update = (changes) => setValues((/** @type {object} */ current) => ({ ...current, ...changes }));
  const error = failure.message || (phase === "editing" && plan?.error);
  return html`
    <dialog ref=${dialog} class=${classes("action", action.isWide && "wide")} aria-labelledby=${titleId}
      onClose=${() => { if (openedAction.value === action) openedAction.set(null); }}>
      <form class="stacked" onSubmit=${confirm}>
        <h2 id=${titleId}>${action.title}</h2>
        ${phase !== "done" && action.form && html`<fieldset class="stacked" disabled=${phase === "running"}>${action.form(values, update)}</fieldset>`}
        ${phase === "editing" && action.plan && !plan?.error && html`
          <section class="plan stacked" aria-label="Plan" aria-live="polite">
            <h3>Plan</h3>${plan ? plan.content : html`<p class="muted">Planning…</p>`}
          </section>`}
        ${phase === "editing" && action.confirmName && html`
          <${Field} label=${`Type ${action.confirmName} to confirm`}><${TextInput} value=${typedName} onValue=${setTypedName} /><//>`}
        ${output && html`<div class="stacked" aria-live="polite">${output}</div>`}
        ${error && html`<div role="alert"><${Notice} tone="bad"><${Message} text=${error} /><//></div>`}
        <div class="field"><span class="muted">The same in a terminal</span><${CommandLine} command=${action.command(values)} /></div>
        <div class="row dialog-buttons">
          ${phase === "editing" && action.back && html`<button type="button" onClick=${() => goTo(action.back?.())}>Back</button>`}
          <button type="button" class="cancel" onClick=${() => dialog.current?.close()}>${phase === "editing" ? "Cancel" : "Close"}</button>
          ${phase !== "done" && html`
            <button class=${action.isDestructive ? "primary danger" : "primary"} disabled=${!canConfirm}>
              ${phase === "running" ? "Working…" : action.confirmLabel}
            </button>`}
        </div>
      </form>
    </dialog>`;
}

/** Renders the open dialog, and the outcome of the last action. */
export function ActionHost() {
  const action = useStore(openedAction), announced = useStore(announcement);
  return html`
    ${action && html`<${ActionDialog} key=${action} action=${action} />`}
    <div class="announcement" role="status">${announced && html`<${Message} text=${announced} />`}</div>`;
}
