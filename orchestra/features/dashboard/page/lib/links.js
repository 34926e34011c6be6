/**
 * Signs in with the code of a link. `main.js` passes the code, and `views/sign-in.js` asks for confirmation.
 *
 * Any user of the cluster can send somebody a link with the sender's own code (login CSRF). The visitor would
 * then act as the sender, and might type a password into a Secret that the sender can read.
 */

import { call, hasCode, signIn, whoAmI } from "./api.js";
import { signInProblem, token } from "./session.js";
import { IS_LOOPBACK } from "./session-checks.js";
import { Signal } from "./signals.js";

// The masters set this cookie to the ID in the code when this browser returns from the provider.
const NEW_SESSION_COOKIE = "__Host-orchestra-new-session";

/**
 * @typedef {object} Link
 * @property {string} code
 * @property {string} user the user that the code signs in
 * @property {string} currentUser the user of the session that it would replace, or ""
 */

/** The link that waits for the visitor's confirmation, if any. */
export const unconfirmedLink = new Signal(/** @type {Link | undefined} */ (undefined));

/** Returns the user of this browser's session, or "" if it has no valid session. Throws an ApiError. */
async function fetchCurrentUser() {
  if (!token.value) return "";
  return whoAmI().catch((error) => {
    // A cluster without access control responds to an unknown token with 403.
    if (hasCode(error, 401) || hasCode(error, 403)) return "";
    throw error;
  });
}

/**
 * Returns the link to confirm, or undefined if the code can be used at once. Throws an ApiError.
 * @param {string} code
 * @returns {Promise<Link | undefined>}
 */
async function linkToConfirm(code) {
  const currentUser = await fetchCurrentUser();
  const isOwnSignIn = document.cookie.split("; ").includes(`${NEW_SESSION_COOKIE}=${code.split(".")[0]}`);
  if (!currentUser && (isOwnSignIn || IS_LOOPBACK)) return undefined;
  const { user } = await call("session", { bearer: code });
  return user === currentUser ? undefined : { code, user, currentUser };
}

/**
 * Signs in with a code, or sets `unconfirmedLink`.
 * @param {string} code
 */
export async function openLink(code) {
  try {
    const link = await linkToConfirm(code);
    unconfirmedLink.set(link);
    if (!link) await signIn(code);
  } catch (error) {
    signInProblem.set(/** @type {Error} */ (error).message);
  }
}
