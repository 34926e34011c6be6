/** Merges an edited manifest with what others have changed in the object meanwhile, field by field. */

import { isMap, isSeq, YAMLMap, YAMLSeq } from "yaml";
import { parse } from "./manifests.js";

// The items of a list are told apart by the first of these fields that is unique. Any other list is one value.
const ITEM_KEYS = ["name", "mountPath", "containerPort", "port", "host", "path", "key"];
// The masters leave out these maps when they are empty.
const OPTIONAL_MAP = /(^|\.)(labels|annotations|data)$/;

/** @type {(one: Json, other: Json) => boolean} */
const isSame = (one, other) => JSON.stringify(one) === JSON.stringify(other);

/**
 * Returns the children of each version of a map or a list by their keys, or undefined if they have none.
 * @param {Json[]} versions
 * @returns {Map<string, Json>[] | undefined}
 */
function childrenOf(versions) {
  if (versions.every((node) => !node || isMap(node))) {
    return versions.map(
      (node) => new Map(node?.items.map((/** @type {Json} */ pair) => [String(pair.key), pair])),
    );
  }
  if (!versions.every((node) => !node || (isSeq(node) && node.items.every(isMap)))) return undefined;
  /** @type {Json[][]} */
  const lists = versions.map((node) => node?.items ?? []);
  return ITEM_KEYS.map((key) =>
    lists.map((items) => new Map(items.map((item) => [item.get(key), item]))),
  ).find((found) =>
    found.every((children, index) => !children.has(undefined) && children.size === lists[index]?.length),
  );
}

/**
 * Returns the merged node. A node is undefined in a version that lacks its field. Throws at a conflict.
 * @param {string} path
 * @param {Json} base
 * @param {Json} mine
 * @param {Json} theirs
 * @returns {Json}
 */
function merge(path, base, mine, theirs) {
  if (isSame(base, theirs) || isSame(mine, theirs)) return mine;
  if (isSame(base, mine)) return theirs;
  const isRemoved = (!mine || !theirs) && !OPTIONAL_MAP.test(path);
  const [before, own, other] = (!isRemoved && childrenOf([base, mine, theirs])) || [];
  if (!before || !own || !other) {
    const change = theirs ? `changed ${path} to ${JSON.stringify(theirs).slice(0, 200)}` : `removed ${path}`;
    throw new Error(
      `somebody has ${change} since you began: undo your change of it, or discard your changes`,
    );
  }
  const isList = isSeq(mine);
  const isReordered = !isSame(
    [...before.keys()].filter((key) => own.has(key)),
    [...own.keys()].filter((key) => before.has(key)),
  );
  const merged = isList ? new YAMLSeq() : new YAMLMap();
  for (const key of mergedOrder(isReordered ? [own, other] : [other, own])) {
    const [one, two, three] = [before, own, other].map((children) => children.get(key));
    const child = isList
      ? merge(`${path}[${key}]`, one, two, three)
      : merge(path ? `${path}.${key}` : key, one?.value, two?.value, three?.value);
    if (child === undefined) continue;
    if (merged instanceof YAMLSeq) merged.add(child);
    else merged.set((two ?? three).key, child);
  }
  return merged;
}

/**
 * Returns the keys of the first version, and each further key of the second behind its predecessor there.
 * @param {[Map<string, Json>, Map<string, Json>]} versions
 */
function mergedOrder([first, second]) {
  const keys = [...first.keys()];
  let at = 0;
  for (const key of second.keys()) {
    if (first.has(key)) at = keys.indexOf(key) + 1;
    else keys.splice(at++, 0, key);
  }
  return keys;
}

/**
 * Returns an edited manifest with the changes that lead from `base` to `stored`.
 * Throws if a field has been changed to two different values.
 * @param {import("./manifests.js").Manifest} edited
 * @param {string} base the text from which the edit began
 * @param {string} stored
 */
export function rebased(edited, base, stored) {
  const [before, theirs] = [base, stored].map((text) => parse(text).manifests[0]?.contents);
  const result = edited.clone();
  result.contents = merge("", before, result.contents, theirs);
  return result;
}
