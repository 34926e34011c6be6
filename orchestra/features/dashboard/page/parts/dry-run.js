/** Tries manifests as a dry run at each pause in the typing, and shows the validation errors. */

import { h } from "preact";
import { useState } from "preact/hooks";
import { ApiError } from "../lib/api.js";
import { tags } from "../lib/dom.js";
import { counted, sentence } from "../lib/format.js";
import { mistakesOf, parse } from "../lib/manifests.js";
import { useLoad, useSettled } from "../lib/signals.js";
import { badge, group } from "./bits.js";
import { CodeEditor } from "./code-editor.js";

const { button, li, span, ul } = tags;

/** @typedef {import("../lib/manifests.js").Manifest} Manifest */
/** @typedef {import("../lib/manifests.js").Mistake} Mistake */
/** @typedef {(manifest: Manifest, query: Query, all: Manifest[]) => Promise<unknown>} Write */

export const STRICT = { fieldValidation: "Strict" };
const MANIFESTS_MAX = 100;

/**
 * Tries a text as a dry run. It returns no mistakes while the answer for this very text is still to come.
 * @param {string} text
 * @param {boolean} isWanted
 * @param {Write} write
 * @param {string} [version] a new one repeats the dry run
 * @returns {{ value?: Mistake[], error?: Error }}
 */
export function useMistakes(text, isWanted, write, version = "") {
  const settled = useSettled(text, 400);
  const check = async () => {
    if (!isWanted || settled !== text) return undefined;
    const { manifests, mistakes } = parse(text);
    if (!manifests.length || manifests.length > MANIFESTS_MAX) {
      mistakes.push({ line: 1, message: `the text needs between 1 and ${MANIFESTS_MAX} objects` });
    }
    for (const manifest of mistakes.length ? [] : manifests) {
      await write(manifest, { ...STRICT, dryRun: "All" }, manifests).catch((error) => {
        if (error instanceof ApiError && error.isPassing) throw error;
        mistakes.push(...mistakesOf(text, manifest, error));
      });
    }
    return mistakes.sort((one, other) => one.line - other.line);
  };
  return useLoad(check, `${isWanted}/${settled === text}/${text}`, { version });
}

/**
 * @param {{ value?: unknown[], error?: Error }} check
 * @param {boolean} isChanged
 */
export function verdict({ value, error }, isChanged) {
  /** @type {[State, string]} */
  let [state, text] = ["BUSY", error ? `Not checked. ${sentence(error.message)}` : "Checking…"];
  if (value)
    [state, text] = value.length ? ["BAD", counted(value.length, "error")] : ["WELL", "Dry run passed"];
  return span({ class: "grow", role: "status" }, isChanged && badge(state, text));
}

/**
 * The editor for manifests, with the list of their mistakes below it.
 * @param {{ text: string, onChange?: (text: string) => void, mistakes?: Mistake[] }} props
 */
export function ManifestEditor({ text, onChange, mistakes = [] }) {
  const [selected, setSelected] = useState(/** @type {{ line: number } | undefined} */ (undefined));
  /** @param {Mistake} mistake */
  const item = ({ line, message }) =>
    li(
      null,
      button({ type: "button", class: "plain", onClick: () => setSelected({ line }) }, `Line ${line}`),
      span(null, message),
    );
  return group(
    h(CodeEditor, { name: "Manifest", text, onChange, marks: mistakes, selected }),
    ul({ class: "mistakes", "aria-live": "polite" }, mistakes.map(item)),
  );
}
