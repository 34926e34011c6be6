/**
 * The editor for YAML: CodeMirror with syntax colours, and with marks on the lines that have mistakes.
 *
 * CodeMirror lives in a shadow root. There it adds its styles as constructed style sheets, which the page's
 * Content-Security-Policy allows. In the document itself it would add a style element, which is forbidden.
 */

import { defaultKeymap, history, historyKeymap } from "@codemirror/commands";
import { yamlLanguage } from "@codemirror/lang-yaml";
import { HighlightStyle, syntaxHighlighting } from "@codemirror/language";
import { Compartment, EditorState, StateEffect, StateField, Transaction } from "@codemirror/state";
import {
  Decoration,
  EditorView,
  highlightSpecialChars,
  keymap,
  lineNumbers,
  placeholder as showPlaceholder,
} from "@codemirror/view";
import { tags as syntax } from "@lezer/highlight";
import { useLayoutEffect, useRef } from "preact/hooks";
import { tags } from "../lib/dom.js";

/** @typedef {{ line: number, level?: string }} LineMark a line with a mistake, or with the level "warning" */

// The variables come from base.css, and change with the theme.
const COLOURS = HighlightStyle.define([
  { tag: syntax.propertyName, color: "var(--colour-5)" },
  { tag: syntax.string, color: "var(--colour-3)" },
  { tag: [syntax.labelName, syntax.typeName, syntax.keyword], color: "var(--colour-2)" },
  { tag: syntax.comment, color: "var(--faint)", fontStyle: "italic" },
  { tag: [syntax.punctuation, syntax.meta], color: "var(--faint)" },
]);
const THEME = EditorView.theme({
  "&": { flex: "1", minWidth: "0", maxHeight: "inherit" },
  "&.cm-focused": { outline: "none" },
  ".cm-scroller": { flex: "1", font: "inherit" },
  ".cm-content": { padding: "0.5rem 0", caretColor: "var(--text)" },
  ".cm-gutters": { border: "none", background: "var(--surface)", color: "var(--faint)" },
  ".cm-lineNumbers .cm-gutterElement": { minWidth: "3rem", padding: "0 0.625rem" },
  ".cm-placeholder": { color: "var(--faint)" },
  ".cm-specialChar": { color: "var(--bad)" },
  ".wrong": { background: "var(--bad-soft)", boxShadow: "inset 3px 0 var(--bad-solid)" },
  ".doubtful:not(.wrong)": { background: "var(--busy-soft)", boxShadow: "inset 3px 0 var(--busy-solid)" },
});
const WRONG_LINE = Decoration.line({ class: "wrong" });
const DOUBTFUL_LINE = Decoration.line({ class: "doubtful" });

/** @type {import("@codemirror/state").StateEffectType<LineMark[]>} */
const markLines = StateEffect.define();
/** The lines with mistakes. The marks move with the text until the next check replaces them. */
const wrongLines = StateField.define({
  create: () => Decoration.none,
  update(marks, { changes, effects, newDoc }) {
    const lines = effects.find((effect) => effect.is(markLines))?.value;
    if (!lines) return marks.map(changes);
    /** @param {LineMark} mark */
    const decorate = ({ line, level }) =>
      (level === "warning" ? DOUBTFUL_LINE : WRONG_LINE).range(
        newDoc.line(Math.min(line, newDoc.lines)).from,
      );
    return Decoration.set(lines.map(decorate), true);
  },
  provide: (field) => EditorView.decorations.from(field),
});

/**
 * Begins a new line, indented below a key or a list item.
 * @param {EditorView} view
 */
function newIndentedLine({ state, dispatch }) {
  if (state.readOnly) return false;
  const { from } = state.selection.main;
  const before = state.sliceDoc(state.doc.lineAt(from).from, from);
  const opensBlock = /:( [|>][+-]?)?$/.test(before);
  // After `- name: value` comes another key of the same item, and after `- value` another item.
  const prefix = /^ *(- (?=[^ ]+:( |$)))?/.exec(before)?.[0] ?? "";
  const indent = " ".repeat(prefix.length + (opensBlock ? 2 : 0));
  dispatch(state.update(state.replaceSelection(`\n${indent}`), { scrollIntoView: true, userEvent: "input" }));
  return true;
}

/**
 * Replaces only the part of the text that differs, so that the cursor and the scroll position stay.
 * @param {EditorView} view
 * @param {string} text
 */
function replaceText(view, text) {
  const old = view.state.doc.toString();
  if (old === text) return;
  const shorter = Math.min(old.length, text.length);
  let head = 0;
  while (head < shorter && old[head] === text[head]) head++;
  let tail = 0;
  while (head + tail < shorter && old.at(-1 - tail) === text.at(-1 - tail)) tail++;
  view.dispatch({
    changes: { from: head, to: old.length - tail, insert: text.slice(head, text.length - tail) },
    annotations: [Transaction.remote.of(true), Transaction.addToHistory.of(false)],
  });
}

/**
 * Tab is left to the browser, so that the keyboard can always leave the editor.
 * @param {object} props
 * @param {string} props.name for screen readers
 * @param {string} props.text
 * @param {(text: string) => void} [props.onChange] without it the text is read-only
 * @param {LineMark[]} [props.marks]
 * @param {{ line: number }} [props.selected] each new object selects its line, and scrolls there
 * @param {string} [props.placeholder]
 */
export function CodeEditor({ name, text, onChange, marks = [], selected, placeholder = "" }) {
  const host = useRef(/** @type {HTMLDivElement | null} */ (null));
  const editor = useRef(/** @type {{ view: EditorView, settings: Compartment } | null} */ (null));
  const latestOnChange = useRef(onChange);
  latestOnChange.current = onChange;
  useLayoutEffect(() => {
    const root = /** @type {HTMLDivElement} */ (host.current).attachShadow({ mode: "open" });
    const settings = new Compartment();
    const extensions = [
      lineNumbers(),
      highlightSpecialChars(),
      history(),
      keymap.of([{ key: "Enter", run: newIndentedLine }, ...defaultKeymap, ...historyKeymap]),
      yamlLanguage,
      syntaxHighlighting(COLOURS),
      placeholder ? showPlaceholder(placeholder) : [],
      THEME,
      wrongLines,
      settings.of([]),
      EditorView.updateListener.of(({ transactions, state }) => {
        const isEdited = transactions.some((each) => each.docChanged && !each.annotation(Transaction.remote));
        if (isEdited) latestOnChange.current?.(state.doc.toString());
      }),
    ];
    const view = new EditorView({ doc: text, extensions, root, parent: root });
    editor.current = { view, settings };
    return () => view.destroy();
  }, []);
  useLayoutEffect(() => {
    if (editor.current) replaceText(editor.current.view, text);
  }, [text]);
  useLayoutEffect(() => {
    const { view, settings } = /** @type {NonNullable<typeof editor.current>} */ (editor.current);
    const attributes = {
      "aria-label": name,
      "aria-invalid": String(marks.some(({ level }) => level !== "warning")),
      tabindex: "0",
    };
    const extensions = [EditorState.readOnly.of(!onChange), EditorView.contentAttributes.of(attributes)];
    view.dispatch({ effects: [markLines.of(marks), settings.reconfigure(extensions)] });
  }, [name, Boolean(onChange), JSON.stringify(marks)]);
  useLayoutEffect(() => {
    const view = editor.current?.view;
    if (!view || !selected) return;
    const { from, to } = view.state.doc.line(Math.min(selected.line, view.state.doc.lines));
    view.dispatch({
      selection: { anchor: to, head: from },
      effects: EditorView.scrollIntoView(from, { y: "center" }),
    });
    view.focus();
  }, [selected]);
  return tags.div({ ref: host, class: "editor" });
}
