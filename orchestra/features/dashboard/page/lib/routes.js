/**
 * The page's own addresses, which stand after the "#", so that any of them can be bookmarked or shared.
 *
 *   #/  #/history  #/kinds  #/mesh  #/exposure  #/backups
 *   #/create  #/create/compose  #/create/manifests
 *   #/helm  #/helm/NAMESPACE/NAME
 *   #/list/GROUP/KIND
 *   #/object/GROUP/KIND/NAMESPACE/NAME/TAB
 *
 * A "-" stands for the core group and for no namespace. The parameter `namespace` is the one that is chosen.
 */

import { searchOf } from "./api.js";
import { times, token } from "./session.js";
import { Signal } from "./signals.js";

/** @typedef {{ parts: string[], query: URLSearchParams, namespace: string }} Route */

const sessionMark = () => token.value && (times().began ?? 0);

/** @returns {Route} */
function current() {
  // Back does not lead to the objects and searches of an earlier session.
  if (history.state && history.state.began !== sessionMark()) history.replaceState(null, "", "#/");
  const [path = "", search] = location.hash.slice(1).split("?");
  const query = new URLSearchParams(search);
  // This decodes as a parameter is decoded, which never fails.
  const decoded = path.split("/").map((part) => new URLSearchParams(`a=${part}`).get("a") ?? "");
  return {
    parts: decoded.slice(1).map((part) => (part === "-" ? "" : part)),
    query,
    namespace: query.get("namespace") ?? "",
  };
}

export const route = new Signal(current());
addEventListener("hashchange", () => route.set(current()));

/** Marks the present entry of the browser's history as one of this session. */
export function markAddress() {
  history.replaceState({ began: sessionMark() }, "");
}

/**
 * Returns the address of a view, with the namespace that is chosen now.
 * @param {(string | undefined)[]} parts
 * @param {Query} [query]
 */
export function href(parts, query = {}) {
  const path = parts.map((part) => encodeURIComponent(part || "-")).join("/");
  return `#/${path}${searchOf({ namespace: route.value.namespace, ...query })}`;
}

/**
 * @param {Ref} ref
 * @param {string} [tab]
 * @param {Query} [query]
 */
export function objectHref({ group, kind, namespace, name }, tab = "", query = {}) {
  // The overview shows the static pods of all nodes as one application, which is no object.
  if (kind === "StaticPods" && !group) return href(["list", "", "Pod"], { namespace, search: name });
  return href(["object", group, kind, namespace, name, ...(tab ? [tab] : [])], query);
}

/** @param {{ group?: string, kind: string }} kind */
export function listHref({ group, kind }) {
  return href(["list", group, kind]);
}

/**
 * Goes to an address without a new entry in the browser's history.
 * @param {string} address
 */
export function replaceAddress(address) {
  history.replaceState(null, "", address);
  route.set(current());
}

/**
 * Returns the present address with other parameters.
 * @param {Query} changes
 */
export function withQuery(changes) {
  // `route` hears of a new address only a moment later.
  const { parts, query, namespace } = current();
  return href(parts.some(Boolean) ? parts : [], { namespace, ...Object.fromEntries(query), ...changes });
}
