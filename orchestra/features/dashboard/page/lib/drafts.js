/** Keeps what the user has typed and not yet saved, so that a look at another tab or view loses nothing. */

import { useState } from "preact/hooks";
import { token } from "./session.js";

const drafts = /** @type {Map<string, { base: string, text: string }>} */ (new Map());
// Nobody is asked whether to keep the drafts of a session that has ended.
addEventListener("beforeunload", (event) => token.value && drafts.size && event.preventDefault());

export function isAnyDraftOpen() {
  return drafts.size > 0;
}

/**
 * Returns a text that is being edited and the one from which it was begun, and what changes it.
 * @param {string} key
 * @param {string} stored the text while nobody has edited it
 * @returns {[{ base: string, text: string }, (text?: string) => void]}
 */
export function useDraft(key, stored) {
  const [, redraw] = useState({});
  const draft = drafts.get(key) ?? { base: stored, text: stored };
  /** @param {string} [text] */
  const set = (text = draft.base) => {
    if (text === draft.base) drafts.delete(key);
    else drafts.set(key, { base: draft.base, text });
    redraw({});
  };
  return [draft, set];
}

/**
 * Puts a text into a draft that began empty, for the view that is shown next.
 * @param {string} key
 * @param {string} text
 */
export function handOver(key, text) {
  drafts.set(key, { base: "", text });
}
