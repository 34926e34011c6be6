/** Calls the masters with the session's token. All paths are relative to the page, for proxies. */

import {
  awaitBeforeLeaving,
  BASE,
  beginSession,
  endSession,
  signInProblem,
  times,
  token,
} from "./session.js";

// Set from a sign-out until the next sign-in.
const SIGNED_OUT_KEY = `orchestra-signed-out:${BASE.pathname}`;
// The address of the view that was open when the browser left for the provider.
const RETURN_KEY = `orchestra-return:${BASE.pathname}`;
const RENEW_EVERY_MS = 5 * 60_000;

/** A refusal of a master. Its code is 0 if no master has answered. */
export class ApiError extends Error {
  /** @param {{ code: number, message: string, details?: Json }} status */
  constructor(status) {
    super(status.message);
    this.code = status.code;
    /** @type {{ field?: string, message: string }[]} */
    this.causes = status.details?.causes ?? [];
  }

  /** Whether the same request may succeed in a moment. */
  get isPassing() {
    return this.code === 0 || this.code === 429 || this.code >= 500;
  }
}

/**
 * Whether an error is a master's answer with this code.
 * @param {unknown} error
 * @param {number} code
 */
export function hasCode(error, code) {
  return error instanceof ApiError && error.code === code;
}

/** @param {Query} query */
export function searchOf(query) {
  const search = new URLSearchParams();
  for (const [name, value] of Object.entries(query)) {
    for (const each of value ? [value].flat() : []) search.append(name, String(each));
  }
  return search.size ? `?${search}` : "";
}

/**
 * @typedef {object} Options
 * @property {Query} [query]
 * @property {string} [method]
 * @property {unknown} [body] a text is sent as it is, and anything else as JSON
 * @property {string} [type] the body's media type
 * @property {string} [accept]
 * @property {AbortSignal} [signal]
 * @property {string} [bearer] stands in for the session's token
 */

/**
 * Says why the masters do not know a token. Their own message has advice for the command line.
 * @param {string | undefined} bearer a token other than the session's
 */
function whyUnknown(bearer) {
  if (bearer) return "this token is wrong or was revoked";
  if (Date.now() >= (times().ends ?? Infinity)) return "your session has expired";
  return "your access was revoked, or this session was ended. If you cannot sign in again, ask an administrator";
}

/**
 * Returns the response to a request that has succeeded. Throws an ApiError.
 * @param {string} path
 * @param {Options} [options]
 */
export async function send(path, { query = {}, method = "GET", body, type, accept, signal, bearer } = {}) {
  const shown = bearer ?? token.value;
  const response = await fetch(new URL(path + searchOf(query), BASE), {
    method,
    headers: {
      authorization: `Bearer ${shown}`,
      accept: accept ?? "application/json",
      ...(body !== undefined && { "content-type": type ?? "application/json" }),
    },
    body: body === undefined || typeof body === "string" ? body : JSON.stringify(body),
    cache: "no-store",
    signal,
  }).catch((error) => {
    throw signal?.aborted ? error : new ApiError({ code: 0, message: "no master answers" });
  });
  if (response.ok) return response;
  // A proxy's error has no Status.
  const status = await response
    .json()
    .catch(() => ({ message: `no master answers (HTTP ${response.status})` }));
  if (response.status === 401 && status.details?.kind === "token") status.message = whyUnknown(bearer);
  if (response.status === 401 && shown && shown === token.value) {
    signInProblem.set(status.message);
    endSession();
  }
  throw new ApiError({ ...status, code: response.status });
}

/**
 * Returns the JSON of an answer. Throws an ApiError.
 * @param {string} path
 * @param {Options} [options]
 * @returns {Promise<Json>}
 */
export async function call(path, options) {
  const isWrite = (options?.method ?? "GET") !== "GET";
  const query = { fieldManager: isWrite ? "orchestra-dashboard" : undefined, ...options?.query };
  return (await send(path, { ...options, query })).json();
}

/**
 * Changes some fields of an object.
 * @param {string} path
 * @param {object} fields
 */
export function merge(path, fields) {
  return call(path, { method: "PATCH", type: "application/merge-patch+json", body: fields });
}

/**
 * Opens a WebSocket. It cannot have headers, so the token stands among its protocols, as Kubernetes wants.
 * @param {string} path
 * @param {Query} query
 * @param {string} protocol
 */
export function openSocket(path, query, protocol) {
  const url = new URL(path + searchOf(query), BASE);
  url.protocol = url.protocol.replace("http", "ws");
  const encoded = btoa(token.value).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
  const socket = new WebSocket(url, [protocol, `base64url.bearer.authorization.k8s.io.${encoded}`]);
  socket.binaryType = "arraybuffer";
  return socket;
}

/**
 * Returns the user of the session, or of another token.
 * @param {string} [bearer]
 * @returns {Promise<string>}
 */
export async function whoAmI(bearer) {
  const path = "apis/authentication.k8s.io/v1/selfsubjectreviews";
  return (await call(path, { method: "POST", body: {}, bearer })).status.userInfo.username;
}

/**
 * Trades the code of a link for a session, which takes the place of an earlier one.
 * @param {string} code
 */
export async function signIn(code) {
  try {
    const begun = await (await send("session", { method: "POST", bearer: code })).json();
    beginSession(begun.token, begun.seconds);
    localStorage.removeItem(SIGNED_OUT_KEY);
  } catch (error) {
    signInProblem.set(/** @type {Error} */ (error).message);
  }
}

/**
 * Leaves the page for the cluster's OpenID Connect provider. The masters send the browser back with a code.
 * @param {string} start the masters' URL that begins this
 */
export function signInAtProvider(start) {
  sessionStorage.setItem(RETURN_KEY, location.hash);
  // The provider still knows a browser that has signed out here, and would sign it in without asking.
  location.assign(start + searchOf({ prompt: localStorage.getItem(SIGNED_OUT_KEY) ? "login" : "" }));
}

/** Returns the address that was open before `signInAtProvider`, once, or "". */
export function takeReturnAddress() {
  const address = sessionStorage.getItem(RETURN_KEY) ?? "";
  sessionStorage.removeItem(RETURN_KEY);
  return address;
}

/**
 * Has the masters ask the provider whether the user may stay signed in, if the session began there.
 * `send` signs the browser out after a refusal. After any other failure, the session lasts until it expires.
 */
export async function renewSession() {
  if (!token.value) return;
  const renewal = send("sign-in/renew", { method: "POST" }).catch((error) => {
    if (!(error instanceof ApiError)) throw error;
    // Another request may have signed the browser out first, with a message that does not know the reason.
    if (error.code === 401 && !token.value) signInProblem.set(error.message);
  });
  awaitBeforeLeaving(renewal);
  await renewal;
}
setInterval(renewSession, RENEW_EVERY_MS);

/** Forgets the session at once, and ends it at the masters. */
export function signOut() {
  const failure = "this browser is signed out, but the session could not be ended";
  signInProblem.set(`${failure}: no master answers`);
  awaitBeforeLeaving(
    send("session", { method: "DELETE" }).then(
      () => signInProblem.set(""),
      (error) => signInProblem.set(`${failure}: ${error.message}`),
    ),
  );
  localStorage.setItem(SIGNED_OUT_KEY, "yes");
  endSession();
}
