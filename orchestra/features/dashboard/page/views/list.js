/** The table of one kind. */

import { h } from "preact";
import { useState } from "preact/hooks";
import { tags } from "../lib/dom.js";
import { titleOf, useKind } from "../lib/kinds.js";
import { useRights } from "../lib/rights.js";
import { replaceAddress, route, withQuery } from "../lib/routes.js";
import { useSettled } from "../lib/signals.js";
import { checkbox, failure, group, loading, searchField, Title } from "../parts/bits.js";
import { Table } from "../parts/table.js";

export function ListView() {
  const { parts, namespace, query: parameters } = route.use();
  const [, apiGroup = "", name = ""] = parts;
  const { value: kind, error } = useKind(apiGroup, name);
  const may = useRights(namespace);
  const typed = parameters.get("search") ?? "";
  const search = useSettled(typed, 150).trim();
  const [isWide, setWide] = useState(false);
  if (!kind) return error ? group(h(Title, { text: name }), failure(error)) : loading();
  const title = titleOf(kind);
  // No name has these signs, and nearly every selector of labels does.
  const query = /[=!]| (not)?in /.test(search)
    ? { labelSelector: search }
    : { nameContains: search.toLowerCase() };
  // A search by name would have all pods measured.
  const withUsage =
    !kind.group && name === "Pod" && !query.nameContains && may("list", "metrics.k8s.io", "pods");
  const where = kind.isNamespaced && namespace ? ` in ${namespace}` : "";
  const empty = search ? `Nothing${where} matches “${search}”.` : `There are none${where}.`;
  return group(
    tags.div(
      { class: "view-head" },
      h(Title, { text: title }),
      checkbox("All columns", isWide, setWide),
      searchField("Name or label=value", typed, (text) => replaceAddress(withQuery({ search: text }))),
    ),
    h(Table, {
      key: `${namespace}/${search}`,
      kind,
      namespace,
      query,
      name: title,
      empty,
      isWide,
      withUsage,
    }),
  );
}
