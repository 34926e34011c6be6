/** Starts the page: signs in with the code of a link, and shows the view that the address names. */

import { h, render } from "preact";
import { useErrorBoundary } from "preact/hooks";
import { renewSession, takeReturnAddress } from "./lib/api.js";
import { tags } from "./lib/dom.js";
import { addStyles, lazy } from "./lib/lazy.js";
import { openLink, unconfirmedLink } from "./lib/links.js";
import { href, replaceAddress, route } from "./lib/routes.js";
import { markAsShowing, token } from "./lib/session.js";
import { useLoad } from "./lib/signals.js";
import { failure, group, loading, Title } from "./parts/bits.js";
import { Frame } from "./parts/frame.js";
import { OverviewView } from "./views/overview.js";
import { ConfirmLink, SignIn } from "./views/sign-in.js";

/**
 * The other views, by the first part of their addresses. Each is loaded when it is first shown.
 * @type {Map<string, () => Promise<() => Child>>}
 */
const VIEWS = new Map([
  ["backups", lazy(async () => (await import("./views/backups.js")).BackupsView)],
  ["create", lazy(async () => (await import("./views/create.js")).CreateView)],
  ["exposure", lazy(async () => (await import("./views/exposure.js")).ExposureView)],
  ["helm", lazy(async () => (await import("./views/helm.js")).HelmView)],
  ["history", lazy(async () => (await import("./views/history.js")).HistoryView)],
  ["kinds", lazy(async () => (await import("./views/kinds.js")).KindsView)],
  ["list", lazy(async () => (await import("./views/list.js")).ListView)],
  ["mesh", lazy(async () => (await import("./views/mesh.js")).MeshView)],
  ["object", lazy(async () => (await import("./views/object.js")).ObjectView)],
]);

const OTHER_STYLES = [
  "styles/objects.css",
  "styles/text.css",
  "styles/forms.css",
  "styles/history.css",
  "vendor/uplot/dist/uPlot.min.css",
];
/** @type {Promise<unknown> | undefined} */
let otherStyles;

/** Adds the style sheets of the other views, unless the page has them. The first view does not wait for them. */
function loadOtherStyles() {
  otherStyles ??= addStyles(OTHER_STYLES).catch((error) => {
    otherStyles = undefined;
    throw error;
  });
  return otherStyles;
}

/** @param {string} name */
async function loadView(name) {
  const load = VIEWS.get(name);
  return load ? (await Promise.all([load(), loadOtherStyles()]))[0] : NoSuchView;
}

function NoSuchView() {
  return group(
    h(Title, { text: "No such page" }),
    tags.p(null, tags.a({ href: href([]) }, "Go to the overview.")),
  );
}

/** @param {{ name: string }} props */
function View({ name }) {
  const [defect] = useErrorBoundary((error) => console.error(error));
  const { value, error } = useLoad(() => loadView(name), name);
  if (defect || error) return group(h(Title, { text: "This cannot be shown" }), failure(defect ?? error));
  if (!name) return h(OverviewView, null);
  return value ? h(value, null) : loading();
}

function App() {
  const { parts } = route.use();
  const session = token.use();
  const link = unconfirmedLink.use();
  if (link) return h(ConfirmLink, link);
  if (!session) return h(SignIn, null);
  markAsShowing();
  return h(Frame, null, h(View, { key: parts.slice(0, 5).join("/"), name: parts[0] ?? "" }));
}

/** Takes the code out of the address before anything else, so that no bookmark has it. */
async function takeCode() {
  const given = new URLSearchParams(location.hash.slice(1));
  const code = given.get("code");
  if (!code) return;
  replaceAddress(takeReturnAddress() || href([], { namespace: given.get("namespace") ?? "" }));
  await openLink(code);
}

// A link may begin another session, which needs a document of its own.
addEventListener(
  "hashchange",
  () => new URLSearchParams(location.hash.slice(1)).get("code") && location.reload(),
);
if (!location.hash.includes("code=")) renewSession();
await takeCode();
render(h(App, null), /** @type {HTMLElement} */ (document.getElementById("app")));
