/** The kinds that the cluster serves, custom ones too, and the paths of their objects. */

import { call } from "./api.js";
import { useLoad } from "./signals.js";

const DISCOVERY = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
export const PODS = { group: "", version: "v1", plural: "pods", isNamespaced: true };
export const EVENTS = { ...PODS, plural: "events" };
/** The label of all objects of a Compose project. */
export const COMPOSE_PROJECT = "orchestra.dev/compose-project";

/** @type {Promise<Kind[]> | undefined} */
let discovered;

/**
 * Returns each kind in its preferred version. They are asked for once, and again if `isFresh` says so.
 * @param {boolean} [isFresh]
 */
export function allKinds(isFresh = false) {
  if (isFresh || !discovered) {
    discovered = discover();
    discovered.catch(() => {
      discovered = undefined;
    });
  }
  return discovered;
}

async function discover() {
  const documents = await Promise.all(["api", "apis"].map((path) => call(path, { accept: DISCOVERY })));
  /** @type {Map<string, Kind>} */
  const kinds = new Map();
  for (const { metadata, versions } of documents.flatMap((document) => document.items)) {
    for (const { version, resources = [] } of versions) {
      for (const each of resources) {
        const group = metadata.name ?? "";
        if (!each.verbs.includes("get") || kinds.has(`${group}/${each.resource}`)) continue;
        kinds.set(`${group}/${each.resource}`, {
          group,
          version,
          kind: each.responseKind.kind,
          plural: each.resource,
          isNamespaced: each.scope === "Namespaced",
          verbs: each.verbs,
          subresources: (each.subresources ?? []).map((/** @type {Json} */ part) => part.subresource),
        });
      }
    }
  }
  return [...kinds.values()];
}

/**
 * Returns a kind. One that is not known may have been defined since the page was loaded.
 * @param {string} group
 * @param {string} name
 */
export async function findKind(group, name) {
  /** @param {Kind[]} kinds */
  const among = (kinds) => kinds.find((kind) => kind.group === group && kind.kind === name);
  const found = among(await allKinds()) ?? among(await allKinds(true));
  if (!found) throw new Error(`the cluster has no kind ${name}${group && ` in the group ${group}`}`);
  return found;
}

/**
 * @param {string} group
 * @param {string} name
 */
export function useKind(group, name) {
  return useLoad(() => findKind(group, name), `${group}/${name}`, { everyMs: 5000 });
}

/**
 * Returns the path of a list, or with more parts that of an object or a subresource.
 * @param {Pick<Kind, "group" | "version" | "plural" | "isNamespaced">} kind
 * @param {string | undefined} namespace
 * @param {string[]} parts
 */
export function pathOf(kind, namespace, ...parts) {
  const version = kind.group ? ["apis", kind.group, kind.version] : ["api", kind.version];
  const scope = kind.isNamespaced && namespace ? ["namespaces", namespace] : [];
  const all = [...version, ...scope, kind.plural, ...parts];
  // A browser would resolve these, so that a crafted link could aim an action at another object.
  if (all.some((part) => part === "." || part === "..")) throw new Error('"." and ".." are no names');
  return all.map(encodeURIComponent).join("/");
}

/** @param {string} apiVersion */
export function groupOf(apiVersion) {
  return apiVersion.includes("/") ? (apiVersion.split("/")[0] ?? "") : "";
}

/**
 * @param {Pick<Kind, "group" | "kind">} kind
 * @param {Metadata} metadata
 * @returns {Ref}
 */
export function refOf({ group, kind }, { namespace, name }) {
  return { group, kind, namespace, name };
}

/**
 * Returns the name of a kind's list, such as "Stateful sets" or "CSI drivers".
 * @param {Pick<Kind, "kind" | "plural">} kind
 */
export function titleOf({ kind, plural }) {
  let shared = 0;
  while (shared < kind.length && kind[shared]?.toLowerCase() === plural[shared]) shared++;
  const words =
    shared > 2 && plural.length >= kind.length ? kind.slice(0, shared) + plural.slice(shared) : kind;
  return words.replace(/(?<=.)([A-Z])(?=[a-z])/g, (letter) => ` ${letter.toLowerCase()}`);
}

/**
 * Whether an object is the workload of a Compose service.
 * @param {ApiObject} object
 */
export function isComposeService({ metadata, spec }) {
  return Boolean(metadata.labels?.[COMPOSE_PROJECT] && spec?.template && !metadata.ownerReferences);
}

const OPERATORS = { In: "in", NotIn: "notin" };

/**
 * Returns the selectors of the pods that an object runs or leads to, or undefined if it has none.
 * @param {Kind} kind
 * @param {ApiObject} object
 * @returns {Query | undefined}
 */
export function podsOf({ group, kind }, { metadata, spec }) {
  if (!group && kind === "Pod") return { fieldSelector: `metadata.name=${metadata.name}` };
  if (!group && kind === "Node") return { fieldSelector: `spec.nodeName=${metadata.name}` };
  const isPlain = !group && (kind === "Service" || kind === "ReplicationController");
  if (!isPlain && !["apps", "batch", "policy"].includes(group)) return undefined;
  const { matchLabels = {}, matchExpressions = [] } =
    (isPlain ? { matchLabels: spec?.selector } : spec?.selector) ?? {};
  const terms = Object.entries(matchLabels).map(([key, value]) => `${key}=${value}`);
  for (const { key, operator, values } of matchExpressions) {
    const word = OPERATORS[/** @type {"In" | "NotIn"} */ (operator)];
    terms.push(word ? `${key} ${word} (${values})` : `${operator === "Exists" ? "" : "!"}${key}`);
  }
  return terms.length ? { labelSelector: terms.join(",") } : undefined;
}
