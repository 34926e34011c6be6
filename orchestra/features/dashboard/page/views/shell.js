/** A terminal in one of an object's containers. The terminal itself is a page of its own, in a frame. */

import { useEffect, useState } from "preact/hooks";
import { searchOf } from "../lib/api.js";
import { tags } from "../lib/dom.js";
import { PODS, pathOf, podsOf } from "../lib/kinds.js";
import { useList } from "../lib/streams.js";
import { action, checkbox, failure, group, icon, loading } from "../parts/bits.js";

const { a, div, iframe, option, p, select, span } = tags;

/**
 * Returns a pod's running containers as POD/CONTAINER, in the order of its manifest. Statuses are sorted by
 * name, so the first of those may be a helper such as a proxy.
 * @param {Json} pod
 * @returns {string[]}
 */
function runningContainers({ metadata, spec, status }) {
  if (metadata.deletionTimestamp) return [];
  /** @type {Json[]} */
  const statuses = status?.containerStatuses ?? [];
  return spec.containers
    .filter((/** @type {Json} */ { name }) => statuses.find((each) => each.name === name)?.state?.running)
    .map((/** @type {Json} */ { name }) => `${metadata.name}/${name}`);
}

/** @param {import("./object.js").Subject} subject */
export function ShellTab({ kind, target, object }) {
  const { value: page, error } = useList(pathOf(PODS, target.namespace), podsOf(kind, object) ?? {}, {
    limit: 50,
  });
  const [chosen, setChosen] = useState("");
  const [attempt, setAttempt] = useState(0);
  const [isSpoken, setSpoken] = useState(false);
  const running = (page?.items ?? []).flatMap(runningContainers);
  // The choice stays when its pod goes, so that keys never reach another container unnoticed.
  useEffect(() => setChosen(chosen || (running[0] ?? "")), [running[0]]);
  if (!page) return failure(error) ?? loading();
  if (!chosen) return p({ class: "empty" }, "No container runs, so there is nothing to open a terminal in.");
  const [pod, container] = chosen.split("/");
  const src = `terminal.html#${searchOf({ namespace: target.namespace, pod, container, spoken: isSpoken }).slice(1)}`;
  return group(
    div(
      { class: "toolbar" },
      select(
        {
          "aria-label": "Container",
          value: chosen,
          onChange: (event) => setChosen(event.currentTarget.value),
        },
        [...new Set([chosen, ...running])].sort().map((each) => option({ value: each }, each)),
      ),
      checkbox("For a screen reader", isSpoken, setSpoken),
      span({ class: "facts grow" }, "Shift+Tab leaves the terminal."),
      action("New shell", () => setAttempt(attempt + 1)),
      a({ class: "button", href: src, target: "_blank" }, "Own window", icon("outside")),
    ),
    iframe({ key: `${src}/${attempt}`, class: "terminal", src, title: `Terminal in ${chosen}` }),
  );
}
