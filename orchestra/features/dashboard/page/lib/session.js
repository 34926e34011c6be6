/**
 * Keeps the session that all tabs share, and leaves nothing of it when it ends.
 *
 * A document shows at most one session. At its end the document is emptied and loaded again, which discards
 * every draft, editor, terminal and module variable at once.
 */

import { Signal } from "./signals.js";

export const BASE = new URL("../", import.meta.url);
// Two clusters may stand behind one proxy.
const TOKEN_KEY = `orchestra-token:${BASE.pathname}`;
// The session's `Times`.
const TIMES_KEY = `orchestra-times:${BASE.pathname}`;
// Carries `signInProblem` to the tab's next document.
const PROBLEM_KEY = `orchestra-problem:${BASE.pathname}`;
// How long an emptied document waits for the request that may tell why its session has ended.
const LAST_REQUEST_MS = 6000;

/** @typedef {{ began?: number, ends?: number }} Times in milliseconds, by this computer's clock */

const storedToken = () => localStorage.getItem(TOKEN_KEY) ?? "";

/** The session's token, or "" while nobody is signed in. */
export const token = new Signal(storedToken());
/** Why the last session has ended or did not begin. */
export const signInProblem = new Signal(sessionStorage.getItem(PROBLEM_KEY) ?? "");
sessionStorage.removeItem(PROBLEM_KEY);

/** @type {"unused" | "showing" | "discarded"} */
let stage = "unused";
/** @type {Promise<unknown>} */
let lastRequest = Promise.resolve();

/** @returns {Times} */
export function times() {
  return JSON.parse(localStorage.getItem(TIMES_KEY) ?? "{}");
}

/** Ties this document to the present session. Call it before anything of the session is drawn or typed. */
export function markAsShowing() {
  if (stage === "unused") stage = "showing";
}

/**
 * Delays the next document until a request has set `signInProblem`.
 * @param {Promise<unknown>} request
 */
export function awaitBeforeLeaving(request) {
  lastRequest = Promise.allSettled([lastRequest, request]);
}

/**
 * Starts a session in all tabs, in place of an earlier one.
 * @param {string} value its token
 * @param {number} [seconds] how long it lasts at most
 */
export function beginSession(value, seconds) {
  const began = Date.now();
  localStorage.setItem(TIMES_KEY, JSON.stringify({ began, ends: seconds && began + 1000 * seconds }));
  localStorage.setItem(TOKEN_KEY, value);
  signInProblem.set("");
  followStorage();
}

/**
 * Forgets this document's session in all tabs.
 * @param {() => void} [leave] replaces the document
 */
export function endSession(leave) {
  // Another tab may have stored the next session already.
  if (token.value === storedToken()) {
    localStorage.removeItem(TOKEN_KEY);
    localStorage.removeItem(TIMES_KEY);
  }
  followStorage(leave);
}

function reload() {
  // A terminal's own window would open a shell for the next user.
  if (location.pathname.endsWith("/terminal.html")) location.replace(BASE);
  else location.reload();
}

function empty() {
  stage = "discarded";
  token.set("");
  document.body.replaceChildren();
  document.title = "Orchestra";
}

async function followStorage(leave = reload) {
  if (stage === "unused") token.set(storedToken());
  if (stage !== "showing" || token.value === storedToken()) return;
  empty();
  // A frame goes with the document around it.
  if (window !== top) return;
  await Promise.race([lastRequest, new Promise((done) => setTimeout(done, LAST_REQUEST_MS))]);
  sessionStorage.setItem(PROBLEM_KEY, signInProblem.value);
  leave();
}

addEventListener("storage", () => followStorage());
// The browser may keep a document that was left, and show it on Back after its session has ended.
addEventListener("pagehide", () => stage === "showing" && empty());
addEventListener("pageshow", (event) => {
  if (event.persisted && stage === "discarded") reload();
  else followStorage();
});
