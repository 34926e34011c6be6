/** Every kind that the user may list, by its API group. */

import { h } from "preact";
import { useState } from "preact/hooks";
import { tags } from "../lib/dom.js";
import { allKinds, titleOf } from "../lib/kinds.js";
import { useRights } from "../lib/rights.js";
import { listHref, route } from "../lib/routes.js";
import { useLoad } from "../lib/signals.js";
import { failure, group, loading, searchField, Title } from "../parts/bits.js";

const { a, div, h2, li, p, section, ul } = tags;

export function KindsView() {
  const { namespace } = route.use();
  const { value: kinds, error } = useLoad(() => allKinds(true), "", { everyMs: 30_000 });
  const [mayHere, mayEverywhere] = [useRights(namespace), useRights("")];
  const [search, setSearch] = useState("");
  const wanted = search.toLowerCase().replaceAll(" ", "");
  const shown = (kinds ?? []).filter(
    (kind) =>
      kind.verbs.includes("list") &&
      (kind.isNamespaced ? mayHere : mayEverywhere)("list", kind.group, kind.plural) &&
      `${kind.kind} ${kind.plural}.${kind.group}`.toLowerCase().includes(wanted),
  );
  const sections = [...Map.groupBy(shown, (kind) => kind.group)].map(([name, some]) =>
    section(
      { key: name, class: "card" },
      h2(null, name || "core"),
      ul(
        null,
        some.map((kind) => li(null, a({ href: listHref(kind) }, titleOf(kind)))),
      ),
    ),
  );
  return group(
    div(
      { class: "view-head" },
      h(Title, { text: "All kinds" }),
      searchField("Find a kind", search, setSearch),
    ),
    kinds ? div({ class: "kinds" }, sections) : (failure(error) ?? loading()),
    kinds && !shown.length && p({ class: "empty" }, "You may list no such kind here."),
  );
}
