/**
 * Manifests as text: writes them, and finds the lines that a master's refusal is about.
 *
 * Every scalar is read as text here. Only the master decides what `0644` or `yes` means.
 */

import { isMap, isScalar, isSeq, parseAllDocuments, Scalar, stringify } from "yaml";
import { ApiError } from "./api.js";

/** @typedef {import("yaml").Document.Parsed} Manifest */
/** @typedef {{ line: number, message: string }} Mistake */

const LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration";

/**
 * Writes YAML in which a text has quotes if either version of the language would take it for something else.
 * @param {unknown} value
 */
export function yamlOf(value) {
  return stringify(value, {
    version: "1.1",
    compat: "core",
    lineWidth: 0,
    aliasDuplicateObjects: false,
    indentSeq: false,
  });
}

/**
 * Returns the part of an object that a person edits, without what the masters keep in it.
 * @param {ApiObject} object
 */
export function editable({ apiVersion, kind, metadata, status: _status, ...rest }) {
  const { name, namespace, labels, annotations, ownerReferences, finalizers, generateName } =
    /** @type {Json} */ (metadata);
  const { [LAST_APPLIED]: _applied, ...notes } = annotations ?? {};
  const kept = {
    name,
    generateName,
    namespace,
    labels,
    annotations: Object.keys(notes).length ? notes : undefined,
  };
  return yamlOf({ apiVersion, kind, metadata: { ...kept, ownerReferences, finalizers }, ...rest });
}

/**
 * Returns a manifest as the text of an update of `stored`, with the metadata that `editable` has left out.
 * @param {import("yaml").Document} manifest
 * @param {ApiObject} stored
 */
export function asUpdate(manifest, { metadata }) {
  const copy = manifest.clone();
  /** @type {(path: string[], value: string | undefined) => void} */
  const restore = (path, value) => {
    const parent = copy.getIn(["metadata", ...path.slice(0, -1)]);
    if (value === undefined || (parent !== undefined && !isMap(parent))) return;
    copy.setIn(["metadata", ...path], Object.assign(new Scalar(value), { type: Scalar.QUOTE_DOUBLE }));
  };
  restore(["resourceVersion"], metadata.resourceVersion);
  restore(["annotations", LAST_APPLIED], metadata.annotations?.[LAST_APPLIED]);
  return textOf(copy);
}

/** @param {import("yaml").Document} manifest */
export function textOf(manifest) {
  return manifest.toString({ lineWidth: 0 });
}

/**
 * @param {string} text
 * @param {number} offset
 */
function lineAt(text, offset) {
  return text.slice(0, offset).split("\n").length;
}

/**
 * Returns the manifests of a text, and the mistakes of its syntax.
 * @param {string} text
 * @returns {{ manifests: Manifest[], mistakes: Mistake[] }}
 */
export function parse(text) {
  const all = parseAllDocuments(text, { schema: "failsafe", prettyErrors: false, logLevel: "silent" });
  const mistakes = all.flatMap((manifest) =>
    manifest.errors.slice(0, 1).map(({ pos, message }) => ({ line: lineAt(text, pos[0]), message })),
  );
  const isEmpty = (/** @type {Manifest} */ { contents }) =>
    !contents || (isScalar(contents) && !contents.value);
  return { manifests: all.filter((manifest) => !isEmpty(manifest)), mistakes };
}

/**
 * Follows a path such as `spec.containers[0].image` as far as the manifest has it.
 * @param {Json} node
 * @param {string} path
 * @param {number} offset where the node's key stands
 * @returns {{ offset: number, left: number }} where it ends, and how much of the path was not found
 */
function follow(node, path, offset) {
  const index = /^\[(\d+)\]\.?/.exec(path);
  if (index && isSeq(node)) {
    const item = /** @type {Json} */ (node.items[Number(index[1])]);
    if (item) return follow(item, path.slice(index[0].length), item.range[0]);
  }
  // A key may hold dots itself, as that of a label does, so the longest one that fits is taken.
  const fitting = (isMap(node) ? /** @type {Json[]} */ (node.items) : [])
    .flatMap((pair) => [String(pair.key), `[${pair.key}]`].map((form) => ({ pair, form })))
    .filter(({ form }) => path.startsWith(form) && /^($|[.[])/.test(path.slice(form.length)))
    .sort((one, other) => other.form.length - one.form.length)[0];
  if (!fitting) return { offset, left: path.length };
  return follow(
    fitting.pair.value,
    path.slice(fitting.form.length).replace(/^\./, ""),
    fitting.pair.key.range[0],
  );
}

/**
 * Puts a refusal of a manifest at the lines of the fields that it names, or else at the first line.
 * @param {string} text
 * @param {Manifest} manifest
 * @param {Error} error
 * @returns {Mistake[]}
 */
export function mistakesOf(text, manifest, error) {
  const start = manifest.contents?.range[0] ?? 0;
  /** @type {(message: string, paths: string[]) => Mistake} */
  const placed = (message, paths) => {
    const found = paths.map((path) => ({ ...follow(manifest.contents, path, start), path }));
    const [best] = found.sort((one, other) => other.path.length - other.left - (one.path.length - one.left));
    return { line: lineAt(text, best?.offset ?? start), message };
  };
  const causes = error instanceof ApiError ? error.causes.filter((cause) => cause.field) : [];
  if (causes.length) return causes.map(({ field = "", message }) => placed(`${field}: ${message}`, [field]));
  const reasons = error.message.replace(/^.*? cannot be handled as an? \w+: (strict decoding error: )?/, "");
  return reasons
    .split(/, (?=(?:unknown|duplicate) field)/)
    .map((reason) => placed(reason, reason.match(/[\w[\]./-]+/g) ?? []));
}

/**
 * Returns the text at a path of a manifest, or "" if it has none there.
 * @param {Manifest} manifest
 * @param {string[]} path
 */
export function fieldOf(manifest, ...path) {
  const value = manifest.getIn(path);
  return typeof value === "string" ? value : "";
}
