/** The frame of every table. It chooses a layout in which all columns fit, so nothing scrolls sideways. */

import { h } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import { tags } from "../lib/dom.js";

const { div, h2, section, table, tbody, td, th, thead, tr } = tags;

/**
 * The values of the frame's attribute `data-layout`, from the widest to the narrowest:
 * each row is one line; long cells and headings wrap; each row is a block of labelled values.
 */
const LAYOUTS = ["lines", "wrapped", "stacked"];
// If the columns would be narrower than this on average, as on a phone, wrapping would make them hard to read.
const WRAPPED_COLUMN_PX_MIN = 72;
// Cells with up to this many characters, such as addresses and ages, never wrap.
const SHORT_CELL_MAX = 15;

/**
 * Sets the first layout in which the table fits, beginning with the layout at the index `first`.
 * @param {HTMLElement} frame
 * @param {number} first
 */
function fit(frame, first) {
  const isCramped = frame.clientWidth < WRAPPED_COLUMN_PX_MIN * frame.querySelectorAll("th").length;
  for (const layout of LAYOUTS.slice(first)) {
    if (layout === "wrapped" && isCramped) continue;
    frame.dataset.layout = layout;
    if (frame.scrollWidth <= frame.clientWidth) return;
  }
}

/**
 * Returns a cell. `text` is its content as plain text, whose length decides whether it may wrap.
 * @param {string} heading
 * @param {string} text
 * @param {Child} content
 */
export function cell(heading, text, content) {
  const look = heading === "Message" ? "long" : text.length > SHORT_CELL_MAX ? "wraps" : undefined;
  return td({ class: look, "data-label": heading }, content);
}

/** @param {{ name: string, headings: Child[], rows: Child[] }} props the headings are `th`, and the rows `tr` */
export function TableFrame({ name, headings, rows }) {
  const element = useRef(/** @type {HTMLDivElement | null} */ (null));
  useLayoutEffect(() => {
    const frame = /** @type {HTMLDivElement} */ (element.current);
    let width = frame.clientWidth;
    let request = 0;
    const refit = () => {
      // New rows never lead back to a wider layout, so that a live table does not jump back and forth.
      fit(frame, frame.clientWidth === width ? LAYOUTS.indexOf(frame.dataset.layout ?? "") : 0);
      width = frame.clientWidth;
    };
    // The browser reports an error if an observer resizes its own element, so that waits for the next frame.
    const observer = new ResizeObserver(() => {
      cancelAnimationFrame(request);
      request = requestAnimationFrame(refit);
    });
    fit(frame, 0);
    for (const each of [frame, ...frame.children]) observer.observe(each);
    return () => {
      observer.disconnect();
      cancelAnimationFrame(request);
    };
  }, [headings.length]);
  return div(
    { ref: element, class: "table live", role: "group", "aria-label": name },
    table(null, thead(null, tr(null, headings)), tbody(null, rows)),
  );
}

/**
 * Returns a table that cannot be sorted.
 * @param {string} name
 * @param {string[]} headings
 * @param {(Child | { text: string, content: Child })[][]} rows a long cell that is no string comes with its text
 */
export function plainTable(name, headings, rows) {
  /** @type {(value: Json, index: number) => Child} */
  const draw = (value, index) =>
    cell(
      headings[index] ?? "",
      typeof value === "string" ? value : (value?.text ?? ""),
      value?.content ?? value,
    );
  return h(TableFrame, {
    name,
    headings: headings.map((heading) => th({ scope: "col" }, heading)),
    rows: rows.map((values) => tr(null, values.map(draw))),
  });
}

/**
 * Returns a section with a heading and a plain table, or nothing if there is no row.
 * @param {Parameters<typeof plainTable>} table
 */
export function tableSection(...[name, headings, rows]) {
  return rows.length > 0 && section(null, h2(null, name), plainTable(name, headings, rows));
}
