/** The small pieces that all views are made of. */

import { Fragment, h } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { classes, tags } from "../lib/dom.js";
import { duration, sentence } from "../lib/format.js";
import { objectHref } from "../lib/routes.js";
import { useNow } from "../lib/signals.js";

const { a, button, code, div, h1, input, label, p, path, span, svg, time } = tags;

/** The outlines of the icons, on a square of 16. */
const ICONS = {
  WELL: "M3.5 8.5l3 3 6-7",
  BUSY: "M8 4.5V8l2.5 1.5M14 8A6 6 0 1 1 2 8a6 6 0 0 1 12 0",
  BAD: "M8 6v3.2M8 11.4v.1M8 2l6.5 11.5h-13z",
  IDLE: "M4 8h8",
  LEAVING: "M3 8h9M9 5l3 3-3 3",
  FAILED: "M4.5 4.5l7 7M11.5 4.5l-7 7",
  copy: "M6 6h7.5v7.5H6zM3.5 10h-1V2.5H10v1",
  info: "M8 7.5V11M8 5v.1M14 8A6 6 0 1 1 2 8a6 6 0 0 1 12 0",
  menu: "M2.5 4h11M2.5 8h11M2.5 12h11",
  plus: "M8 3v10M3 8h10",
  search: "M10.5 10.5L14 14M12 7A5 5 0 1 1 2 7a5 5 0 0 1 10 0",
  theme: "M8 2a6 6 0 1 0 6 6.8A4.6 4.6 0 0 1 8 2z",
  outside: "M9 3h4v4M13 3L7.5 8.5M11 10v3H3V5h3",
};

/** @param {keyof typeof ICONS} name */
export function icon(name) {
  return svg({ class: "icon", viewBox: "0 0 16 16", "aria-hidden": true }, path({ d: ICONS[name] }));
}

/**
 * A state, which its icon and its words tell as well as its colour does.
 * @param {State} state
 * @param {Child} text
 * @param {keyof typeof ICONS} [sign] takes the place of the state's own icon
 */
export function badge(state, text, sign = state) {
  return span({ class: `badge ${state}` }, icon(sign), span(null, text));
}

/**
 * Shows a text of the masters, in which commands stand between backticks.
 * @param {string} text
 */
export function prose(text) {
  return text.split("`").map((part, index) => (index % 2 ? code(null, part) : part));
}

/**
 * @param {Ref} ref
 * @param {string} [text]
 */
export function link(ref, text = ref.name) {
  return a({ href: objectHref(ref) }, text);
}

/** @param {Error | undefined} error */
export function failure(error) {
  return (
    error &&
    p({ class: "notice BAD", role: "alert" }, icon("BAD"), span(null, prose(sentence(error.message))))
  );
}

/** Stands for what has not come yet. It fades in late, so that a quick answer does not flicker. */
export function loading() {
  return p({ class: "empty loading" }, "Loading…");
}

/**
 * A button that copies a text, and says whether that has worked. `name` tells a screen reader what it copies.
 * @param {{ text: string, name: string }} props
 */
export function CopyButton({ text, name }) {
  const [said, setSaid] = useState("");
  const copy = async () => {
    // A page without TLS has no clipboard, unless it is on this machine.
    const written = navigator.clipboard?.writeText(text) ?? Promise.reject();
    setSaid(await written.then(() => "Copied").catch(() => "Select it to copy"));
    setTimeout(() => setSaid(""), 2000);
  };
  return group(
    span({ class: "copied", role: "status" }, said),
    button({ class: "plain", type: "button", "aria-label": `Copy ${name}`, onClick: copy }, icon("copy")),
  );
}

/**
 * A command with a button that copies it.
 * @param {{ text: string }} props
 */
export function Command({ text }) {
  return div({ class: "command" }, code(null, text), h(CopyButton, { text, name: text }));
}

/**
 * How long ago something was. It stays current.
 * @param {{ seconds: number, suffix?: string }} props
 */
export function Age({ seconds, suffix = "" }) {
  const [now, date] = [useNow(), new Date(seconds * 1000)];
  if (!seconds) return null;
  return time(
    { dateTime: date.toISOString(), title: date.toLocaleString() },
    duration(now - seconds),
    suffix,
  );
}

/**
 * The heading of a view. It names the browser's tab, and takes the focus so that a screen reader reads it.
 * @param {{ text: string }} props
 */
export function Title({ text }) {
  const heading = useRef(/** @type {HTMLHeadingElement | null} */ (null));
  useEffect(() => {
    document.title = `${text} · Orchestra`;
    heading.current?.focus({ preventScroll: true });
  }, [text]);
  return h1({ ref: heading, tabIndex: -1 }, text);
}

/**
 * A field for a search. The key "/" leads to it.
 * @param {string} name
 * @param {string} value
 * @param {(value: string) => void} onChange
 */
export function searchField(name, value, onChange) {
  return label(
    { class: "search" },
    icon("search"),
    input({
      type: "search",
      "aria-label": name,
      "aria-keyshortcuts": "/",
      placeholder: name,
      autocomplete: "off",
      autocapitalize: "off",
      spellcheck: false,
      maxLength: 253,
      value,
      onInput: (event) => onChange(event.currentTarget.value),
    }),
  );
}

/**
 * @param {string} text
 * @param {boolean} checked
 * @param {(checked: boolean) => void} onChange
 */
export function checkbox(text, checked, onChange) {
  const box = input({
    type: "checkbox",
    checked,
    onChange: (event) => onChange(event.currentTarget.checked),
  });
  return label({ class: "check" }, box, text);
}

/**
 * @param {Child} text
 * @param {(() => unknown) | undefined | false} onClick without one the button is disabled
 * @param {string} [look]
 */
export function action(text, onClick, look) {
  return button(
    { type: "button", class: classes(look), disabled: !onClick, onClick: onClick || undefined },
    text,
  );
}

/**
 * The buttons that turn the pages of a list, if it has several.
 * @param {string} where
 * @param {(() => void) | false} back
 * @param {(() => void) | false} forward
 */
export function pager(where, back, forward) {
  if (!back && !forward) return null;
  return div({ class: "pager" }, span(null, where), action("Previous", back), action("Next", forward));
}

/** @param {Child[]} children */
export function group(...children) {
  return h(Fragment, null, ...children);
}
