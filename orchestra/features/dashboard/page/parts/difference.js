/** Shows what a change does to a manifest, line by line. */

import { diffLines } from "diff/lib/diff/line.js";
import { tags } from "../lib/dom.js";

const { del, div, ins, p, span } = tags;

const CONTEXT_LINES = 3;

/**
 * @param {string} before
 * @param {string} after
 */
export function difference(before, after) {
  if (before === after) return p({ class: "empty" }, "Nothing changes.");
  const parts = diffLines(before, after, { timeout: 1000 });
  if (!parts) return p({ class: "empty" }, "Too much changes to show it line by line.");
  const rows = parts.flatMap(({ value, added, removed }, index) => {
    const lines = value.replace(/\n$/, "").split("\n");
    if (added || removed)
      return lines.map((line) => (added ? ins(null, `+ ${line}`) : del(null, `− ${line}`)));
    const [head, tail] = [index ? CONTEXT_LINES : 0, index < parts.length - 1 ? CONTEXT_LINES : 0];
    const same = lines.map((line) => span(null, `  ${line}`));
    const left = same.length - head - tail;
    if (left > 1) same.splice(head, left, span({ class: "gap" }, `  ⋯ ${left} lines stay`));
    return same;
  });
  return div({ class: "difference", role: "group", "aria-label": "What changes", tabIndex: 0 }, rows);
}
