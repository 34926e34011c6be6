/**
 * Loads the parts of the page that the first view does not need.
 *
 * A browser may remember a failed import for as long as the document lives. So no import begins before a
 * master answers, and after one that fails all the same, only a new document helps.
 */

import { ApiError, send } from "./api.js";
import { isAnyDraftOpen } from "./drafts.js";

// When this tab was last reloaded for a failed import, in milliseconds.
const RELOADED_KEY = "orchestra-reloaded";
// A file that never loads must not make the page reload all the time.
const RELOADS_APART_MS = 60_000;

/**
 * Returns a function that gives the result of `load`, which imports modules. It throws an ApiError.
 * @template T
 * @param {() => Promise<T>} load
 * @returns {() => Promise<T>}
 */
export function lazy(load) {
  /** @type {T | undefined} */
  let loaded;
  let hasFailed = false;
  return async () => {
    if (loaded) return loaded;
    await send("icon.svg", { method: "HEAD" });
    try {
      loaded = await load();
      return loaded;
    } catch (error) {
      // Anything else is a defect of the module itself.
      if (!(error instanceof TypeError)) throw error;
      if (hasFailed) reload();
      hasFailed = true;
      const advice = isAnyDraftOpen() ? ": save or copy what you have typed, and reload it" : "";
      throw new ApiError({ code: 0, message: `a part of the page could not be loaded${advice}` });
    }
  };
}

function reload() {
  const isTooSoon = Date.now() - Number(sessionStorage.getItem(RELOADED_KEY)) < RELOADS_APART_MS;
  if (isTooSoon || isAnyDraftOpen()) return;
  sessionStorage.setItem(RELOADED_KEY, String(Date.now()));
  location.reload();
}

/**
 * Adds style sheets, in this order. If one fails, it adds none and throws an ApiError.
 * @param {string[]} paths
 */
export async function addStyles(paths) {
  const links = paths.map((href) =>
    Object.assign(document.createElement("link"), { rel: "stylesheet", href }),
  );
  const loading = links.map(
    (link) => new Promise((onload, onerror) => Object.assign(link, { onload, onerror })),
  );
  document.head.append(...links);
  await Promise.all(loading).catch(() => {
    for (const link of links) link.remove();
    throw new ApiError({ code: 0, message: "the page's styles could not be loaded" });
  });
}
