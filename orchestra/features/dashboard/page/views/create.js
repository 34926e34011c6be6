/** The view Create, whose tabs take an image, a Compose file or manifests. */

import { h } from "preact";
import { tags } from "../lib/dom.js";
import { lazy } from "../lib/lazy.js";
import { href, route } from "../lib/routes.js";
import { useLoad } from "../lib/signals.js";
import { failure, group, loading, Title } from "../parts/bits.js";

const { a, div, nav } = tags;

/**
 * Each tab is loaded when it is first shown.
 * @type {{ path: string, title: string, load: () => Promise<() => Child> }[]}
 */
const TABS = [
  { path: "", title: "Image", load: lazy(async () => (await import("./create-image.js")).ImageTab) },
  {
    path: "compose",
    title: "Compose file",
    load: lazy(async () => (await import("./create-compose.js")).ComposeTab),
  },
  {
    path: "manifests",
    title: "Manifests",
    load: lazy(async () => (await import("./create-manifests.js")).ManifestsTab),
  },
];

export function CreateView() {
  const [, path = ""] = route.use().parts;
  const shown = /** @type {(typeof TABS)[number]} */ (TABS.find((tab) => tab.path === path) ?? TABS[0]);
  const { value, error } = useLoad(shown.load, shown.path);
  const links = TABS.map((tab) =>
    a(
      {
        href: href(tab.path ? ["create", tab.path] : ["create"]),
        "aria-current": tab === shown ? "page" : undefined,
      },
      tab.title,
    ),
  );
  return group(
    div({ class: "view-head" }, h(Title, { text: "Create" })),
    nav({ class: "tabs", "aria-label": "What to create from" }, links),
    value ? h(value, null) : (failure(error) ?? loading()),
  );
}
