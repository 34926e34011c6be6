/** A text field of a form, with its label, its hint and its error. */

import { classes, tags } from "../lib/dom.js";

const { div, input, label, p } = tags;

/** The attributes of a field for names and paths, which a browser must not correct. */
export const VERBATIM = /** @type {const} */ ({
  autocomplete: "off",
  autocapitalize: "off",
  spellcheck: false,
});

/**
 * @param {object} field
 * @param {string} field.id
 * @param {string} field.title
 * @param {string} field.value
 * @param {(value: string) => void} field.onChange
 * @param {string} [field.hint]
 * @param {string} [field.problem] takes the place of the hint
 * @param {string} [field.placeholder]
 * @param {"numeric" | "decimal" | "url"} [field.inputMode]
 */
export function textField({ id, title, value, onChange, hint, problem, placeholder, inputMode }) {
  return div(
    { class: "field" },
    label({ for: id }, title),
    input({
      ...VERBATIM,
      id,
      value,
      placeholder,
      inputMode,
      "aria-invalid": Boolean(problem),
      "aria-describedby": `${id}-note`,
      onInput: (event) => onChange(event.currentTarget.value),
    }),
    p(
      { id: `${id}-note`, class: classes("note", problem && "problem"), "aria-live": "polite" },
      problem ?? hint,
    ),
  );
}
