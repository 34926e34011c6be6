/** What a browser without a session sees. */

import { call, keepToken, signInAtProvider, signInProblem, whoAmI } from "../lib/api.js";
import { tags } from "../lib/dom.js";
import { useLoad } from "../lib/signals.js";
import { action, Command, failure, Title } from "../parts/bits.js";
import { h } from "../vendor/preact.js";

const { button, details, form, img, input, main, p, summary } = tags;

/** @param {SubmitEvent & { currentTarget: HTMLFormElement }} event */
async function takeToken(event) {
  event.preventDefault();
  const pasted = String(new FormData(event.currentTarget).get("token")).trim();
  try {
    if (!/^[!-~]+$/.test(pasted)) throw new Error("a token has neither spaces nor special letters");
    await whoAmI(pasted);
    signInProblem.set("");
    keepToken(pasted);
  } catch (error) {
    signInProblem.set(/** @type {Error} */ (error).message);
  }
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
