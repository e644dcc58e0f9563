// CodeMirror, set up for YAML. It lives in a shadow root, where its styles need no exception from the content security policy.

import {
  Decoration, EditorState, EditorView, HighlightStyle, StateEffect, StateField, WidgetType, defaultKeymap, highlightSpecialChars, history,
  historyKeymap, keymap, lineNumbers, placeholder, searchKeymap, syntaxHighlighting, tags, yaml,
} from "../vendor/codemirror.js";

/** @typedef {{ line: number, text: string }} LineError */

const COLOURS = HighlightStyle.define([
  { tag: tags.propertyName, color: "var(--accent)" },
  { tag: [tags.string, tags.attributeValue], color: "var(--good)" },
  { tag: [tags.labelName, tags.typeName, tags.keyword], color: "var(--warning)" },
  { tag: [tags.punctuation, tags.meta], color: "var(--muted)" },
  { tag: tags.comment, color: "var(--muted)", fontStyle: "italic" },
]);

const ERROR_TINT = "color-mix(in srgb, var(--bad) 9%, var(--surface))";
const THEME = EditorView.theme({
  "&": { maxHeight: "68vh" },
  "&.cm-focused": { outline: "none" },
  ".cm-scroller": { font: "12.5px/20px var(--mono)", fontVariantLigatures: "none" },
  ".cm-content": { minHeight: "340px", padding: "10px 0", caretColor: "var(--text)" },
  ".cm-line": { padding: "0 12px" },
  ".cm-placeholder": { color: "var(--muted)" },
  ".cm-gutters, .cm-panels": { borderColor: "var(--border)", background: "var(--surface-sunken)", color: "var(--muted)" },
  ".cm-gutter": { minHeight: "340px" },
  ".cm-lineNumbers .cm-gutterElement": { minWidth: "42px", padding: "0 9px" },
  ".cm-textfield, .cm-button": { border: "1px solid var(--border-strong)", borderRadius: "5px", background: "var(--surface)", fontSize: "13px" },
  ".has-error": { background: ERROR_TINT },
  ".line-error": { padding: "0 12px 4px", background: ERROR_TINT, color: "var(--bad)", whiteSpace: "pre-wrap", contain: "inline-size" },
});

/** The message below a line that has an error. */
class ErrorMessage extends WidgetType {
  /** @param {string} text */
  constructor(text) {
    super();
    this.text = text;
  }

  toDOM() {
    return Object.assign(document.createElement("div"), { className: "line-error", textContent: this.text });
  }
}

/** @type {ReturnType<typeof StateEffect.define<typeof Decoration.none>>} */
const replaceErrors = StateEffect.define();

/** The marks of errors. They move with their line, and go when it is edited. */
const errorMarks = StateField.define({
  create: () => Decoration.none,
  update(marks, { effects, changes, startState }) {
    /** @param {number} position */
    const isOnUneditedLine = (position) => {
      const { from, to } = startState.doc.lineAt(position);
      return !changes.touchesRange(from, to);
    };
    return effects.find((effect) => effect.is(replaceErrors))?.value ?? marks.update({ filter: isOnUneditedLine }).map(changes);
  },
  provide: (field) => EditorView.decorations.from(field),
});

/** Replaces a selection with typed text. Chromium would do that with inline styles, which the content security policy forbids. */
const typeOverSelection = EditorView.domEventHandlers({
  beforeinput({ inputType, data }, view) {
    if (inputType !== "insertText" || data === null || view.state.readOnly || view.state.selection.main.empty) return false;
    view.dispatch(view.state.replaceSelection(data), { userEvent: "input.type", scrollIntoView: true });
    return true;
  },
});

export class CodeEditor {
  #view;
  #extensions;
  #text = "";

  /**
   * @param {HTMLElement} host
   * @param {{ label: string, example: string, onInput?: (text: string) => void }} options Without `onInput`, it is read-only.
   */
  constructor(host, { label, example, onInput }) {
    // Tab is not bound, so that it moves the focus.
    this.#extensions = [
      lineNumbers(), highlightSpecialChars(), history(), yaml(), syntaxHighlighting(COLOURS), THEME, errorMarks, placeholder(example),
      keymap.of([...defaultKeymap, ...historyKeymap, ...searchKeymap]), typeOverSelection,
      EditorState.readOnly.of(!onInput),
      EditorView.contentAttributes.of({ "aria-label": label, tabindex: "0" }),
      EditorView.updateListener.of(({ docChanged, state: { doc } }) => {
        if (!docChanged) return;
        this.#text = doc.sliceString(0, doc.length, this.#text.includes("\r\n") ? "\r\n" : "\n");
        onInput?.(this.#text);
      }),
    ];
    this.#view = new EditorView({ extensions: this.#extensions, parent: host.attachShadow({ mode: "open" }) });
  }

  /**
   * Shows a text. Edits keep its kind of line ending.
   * @param {string} text
   */
  setText(text) {
    if (text === this.#text) return;
    this.#text = text;
    this.#view.setState(EditorState.create({ doc: text, extensions: this.#extensions }));
  }

  /** @param {LineError[]} errors */
  setErrors(errors) {
    const marks = errors.flatMap(({ line, text }) => [
      Decoration.line({ class: "has-error", line }).range(this.#line(line).from),
      Decoration.widget({ widget: new ErrorMessage(text), block: true, side: 1 }).range(this.#line(line).to),
    ]);
    this.#view.dispatch({ effects: replaceErrors.of(Decoration.set(marks, true)) });
  }

  /**
   * Selects the line of an error, which edits may have moved since.
   * @param {number} number
   */
  selectLine(number) {
    const { state } = this.#view, marks = state.field(errorMarks).iter();
    while (marks.value && marks.value.spec.line !== number) marks.next();
    const { from, to } = marks.value ? state.doc.lineAt(marks.from) : this.#line(number);
    this.#view.dispatch({ selection: { anchor: from, head: to }, effects: EditorView.scrollIntoView(from, { y: "center" }) });
    this.#view.focus();
  }

  destroy() {
    this.#view.destroy();
  }

  /** @param {number} number */
  #line(number) {
    const { doc } = this.#view.state;
    return doc.line(Math.min(number, doc.lines));
  }
}
