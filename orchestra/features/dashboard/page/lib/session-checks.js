/** Notices the end of a session also in a tab that asks for nothing: a hidden one, or a finished terminal. */

import { ApiError, whoAmI } from "./api.js";
import { BASE, endSession, signInProblem, times, token } from "./session.js";

const CHECK_EVERY_MS = 30_000;
const RECONNECT_MS = 250;
// `orchestra dashboard` is at one of these, also through an SSH tunnel, and so is `orchestra up`.
export const IS_LOOPBACK = /^(localhost|127(\.\d+){3}|\[::1\])$/.test(location.hostname);
const RELAY_ENDED = `<!doctype html><html lang="en"><title>Orchestra</title><h1>Signed out</h1>
<p>The command <code>orchestra dashboard</code> has ended. Run it again for a new link.`;

/** Ends a session that has expired, also while no master answers, or whose token the masters refuse. */
export async function checkSession() {
  if (!token.value) return;
  if (Date.now() >= (times().ends ?? Infinity)) {
    signInProblem.set("your session has expired");
    endSession();
    return;
  }
  // `send` ends the session after a refusal. Other failures say nothing about it.
  await whoAmI().catch((error) => {
    if (!(error instanceof ApiError)) throw error;
  });
}

/**
 * Ends the session with the relay of `orchestra dashboard`, which holds this socket open while it runs.
 * No master can tell the page of that, because the relay is the way to them. A master refuses the socket.
 * @param {boolean} wasOpen
 */
function followRelay(wasOpen) {
  const socket = new WebSocket(new URL("relay", BASE).href.replace("http", "ws"));
  socket.onerror = () => {
    if (!wasOpen || !token.value) return;
    endSession(() => location.replace(URL.createObjectURL(new Blob([RELAY_ENDED], { type: "text/html" }))));
  };
  socket.onopen = () => {
    if (wasOpen) checkSession();
    socket.onerror = null;
    // A browser also closes the socket when it leaves the page, so only a failure to reconnect counts.
    socket.onclose = () => setTimeout(() => followRelay(true), RECONNECT_MS);
  };
}

if (IS_LOOPBACK) followRelay(false);
setInterval(checkSession, CHECK_EVERY_MS);
document.addEventListener("visibilitychange", () => document.hidden || checkSession());
