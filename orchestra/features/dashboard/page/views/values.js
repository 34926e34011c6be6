/** The values of a ConfigMap, and those of a Secret, each of which enters the page only on request. */

import { h } from "preact";
import { useMemo, useState } from "preact/hooks";
import { tags } from "../lib/dom.js";
import { bytes, counted, decodeBase64 } from "../lib/format.js";
import { action, CopyButton } from "../parts/bits.js";

const { button, code, dd, div, dl, dt, h2, p, pre, section, span } = tags;

// So many keys are drawn at first, and so many more with each click.
const PAGE_SIZE = 100;

/**
 * Returns the size of a value in bytes, and its text unless it is binary.
 * @param {string} value
 * @param {boolean} isBase64
 * @returns {{ size: number, text?: string }}
 */
function decoded(value, isBase64) {
  if (!isBase64) return { size: value.length, text: value };
  const data = decodeBase64(value);
  const text = new TextDecoder("utf-8", { ignoreBOM: true }).decode(data);
  // The decoder puts U+FFFD in place of bytes that are not UTF-8.
  const isBinary = text.includes("\0") || text.includes("\ufffd");
  return { size: data.length, text: isBinary ? undefined : text };
}

/** @param {{ name: string, value: string, isBase64: boolean, isSecret: boolean }} props */
function Entry({ name, value, isBase64, isSecret }) {
  const [isShown, setShown] = useState(!isSecret);
  const { size, text } = useMemo(() => decoded(value, isBase64), [value]);
  /** @type {Child} */
  let content = pre({ tabIndex: 0 }, text);
  if (!size) content = span({ class: "faint" }, "empty");
  else if (text === undefined) content = span({ class: "faint" }, `${bytes(size)} of binary data`);
  else if (!isShown) content = span({ class: "faint" }, `hidden, ${bytes(size)}`);
  const verb = isShown ? "Hide" : "Show";
  const toggle = button(
    { type: "button", class: "plain", "aria-label": `${verb} ${name}`, onClick: () => setShown(!isShown) },
    verb,
  );
  return div(
    null,
    dt(null, code(null, name)),
    dd(null, content, text && div({ class: "tools" }, isSecret && toggle, h(CopyButton, { text, name }))),
  );
}

/** @param {import("./object.js").Subject} subject */
export function Values({ kind, object }) {
  const [limit, setLimit] = useState(PAGE_SIZE);
  const isSecret = kind.kind === "Secret";
  /** @type {(values: Record<string, string> | undefined, isBase64: boolean) => Parameters<typeof Entry>[0][]} */
  const entriesOf = (values, isBase64) =>
    Object.entries(values ?? {}).map(([name, value]) => ({ name, value: value ?? "", isBase64, isSecret }));
  const entries = [...entriesOf(object.data, isSecret), ...entriesOf(object.binaryData, true)];
  entries.sort((one, other) => (one.name < other.name ? -1 : 1));
  const rest = entries.length - limit;
  return section(
    { "aria-label": "Values" },
    h2(null, "Values"),
    entries.length
      ? dl(
          { class: "card values" },
          entries.slice(0, limit).map((entry) => h(Entry, { key: entry.name, ...entry })),
        )
      : p({ class: "empty" }, "There are no values."),
    rest > 0 &&
      div(
        { class: "pager" },
        span(null, counted(rest, "more key")),
        action("Show more", () => setLimit(limit + PAGE_SIZE)),
      ),
  );
}
