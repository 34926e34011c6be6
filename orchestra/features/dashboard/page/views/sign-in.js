/** The sign-in page for a browser without a session, and the confirmation of a sign-in link. */

import { h } from "preact";
import { call, renewSession, signIn, signInAtProvider, whoAmI } from "../lib/api.js";
import { tags } from "../lib/dom.js";
import { unconfirmedLink } from "../lib/links.js";
import { beginSession, signInProblem } from "../lib/session.js";
import { useLoad } from "../lib/signals.js";
import { action, Command, failure, Title } from "../parts/bits.js";

const { button, details, div, form, img, input, main, p, strong, summary } = tags;

/** @param {SubmitEvent & { currentTarget: HTMLFormElement }} event */
async function takeToken(event) {
  event.preventDefault();
  const pasted = String(new FormData(event.currentTarget).get("token")).trim();
  try {
    if (!/^[!-~]+$/.test(pasted)) throw new Error("a token has neither spaces nor special letters");
    await whoAmI(pasted);
    beginSession(pasted);
  } catch (error) {
    signInProblem.set(/** @type {Error} */ (error).message);
  }
}

/**
 * Asks whether to use a link. No button has the focus, so that a key that is held down confirms nothing.
 * @param {import("../lib/links.js").Link} link
 */
export function ConfirmLink({ code, user, currentUser }) {
  async function accept() {
    await signIn(code);
    unconfirmedLink.set(undefined);
  }
  function cancel() {
    unconfirmedLink.set(undefined);
    // `main.js` does not renew the session of a page that is loaded with a code.
    renewSession();
  }
  return main(
    { class: "sign-in" },
    img({ src: "icon.svg", alt: "" }),
    h(Title, { text: "Sign in with this link?" }),
    p(null, "This link signs you in as ", strong(null, user), "."),
    currentUser && p(null, "That replaces your session as ", strong(null, currentUser), "."),
    p(null, "Continue only if you expect this link. Its sender may be able to read what you enter here."),
    div({ class: "buttons" }, action("Continue", accept, "primary"), action("Cancel", cancel)),
  );
}

export function SignIn() {
  const problem = signInProblem.use();
  const page = location.origin + location.pathname;
  /** @type {{ provider?: string, start?: string }} */
  const { provider, start } =
    useLoad((signal) => call("sign-in/options", { signal }), "", { everyMs: 10_000 }).value ?? {};
  return main(
    { class: "sign-in" },
    img({ src: "icon.svg", alt: "" }),
    h(Title, { text: "Sign in" }),
    failure(problem ? new Error(problem) : undefined),
    start && action(`Sign in with ${provider}`, () => signInAtProvider(start), "primary provider"),
    p(
      null,
      start && "Administrators can also get in while the provider is down. ",
      "Run this where your command line reaches the cluster. Its link signs you in with your own rights.",
    ),
    h(Command, {
      text: location.protocol === "https:" ? `orchestra dashboard --url=${page}` : "orchestra dashboard",
    }),
    // Without TLS a token would cross the network in the clear.
    isSecureContext &&
      details(
        null,
        summary(null, "Use a token instead"),
        form(
          { onSubmit: takeToken },
          input({
            name: "token",
            type: "password",
            "aria-label": "Token",
            placeholder: "Token",
            required: true,
            autocomplete: "off",
          }),
          button({ class: "primary", type: "submit" }, "Sign in"),
        ),
      ),
  );
}
