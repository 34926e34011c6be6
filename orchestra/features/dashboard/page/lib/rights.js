/** What the user may do, so that the page offers nothing else. The masters check each request anyway. */

import { useEffect, useRef } from "preact/hooks";
import { call } from "./api.js";
import { rightsChanges, useLoad } from "./signals.js";

/** @typedef {{ verbs: string[], apiGroups?: string[], resources: string[], resourceNames?: string[] }} Rule */
/** @typedef {(verb: string, group: string, resource: string, name?: string) => boolean} May */

// No namespace has this name, so only the rules for the whole cluster hold in it.
const WHOLE_CLUSTER = "*";
const OWN_RIGHTS_MS = 3000;

/**
 * Whether a rule allows something, as Kubernetes' RBAC decides it.
 * @param {Rule} rule
 * @param {Parameters<May>} asked
 */
function allows({ verbs, apiGroups = [], resources, resourceNames = [] }, ...[verb, group, resource, name]) {
  const subresource = resource.split("/")[1];
  return (
    verbs.some((each) => each === "*" || each === verb) &&
    apiGroups.some((each) => each === "*" || each === group) &&
    resources.some(
      (each) => each === "*" || each === resource || (subresource && each === `*/${subresource}`),
    ) &&
    (!resourceNames.length || resourceNames.includes(name ?? ""))
  );
}

/**
 * Returns what answers for a namespace, or for the whole cluster. It says no until the rules are known.
 * @param {string | undefined} namespace
 * @returns {May & { isKnown: boolean }}
 */
export function useRights(namespace) {
  const body = { spec: { namespace: namespace || WHOLE_CLUSTER } };
  const path = "apis/authorization.k8s.io/v1/selfsubjectrulesreviews";
  const { value } = useLoad((signal) => call(path, { method: "POST", body, signal }), body.spec.namespace, {
    everyMs: 30_000,
    version: String(rightsChanges.use()),
  });
  /** @type {Rule[]} */
  const rules = value?.status.resourceRules ?? [];
  /** @type {May} */
  const may = (...asked) => rules.some((rule) => allows(rule, ...asked));
  return Object.assign(may, { isKnown: Boolean(value) });
}

/**
 * Returns the namespaces in which the user has a role, and counts the changes of its roles in `rightsChanges`.
 * @returns {string[]}
 */
export function useOwnNamespaces() {
  const { value } = useLoad((signal) => call("rights/v1/own", { signal }), "", { everyMs: OWN_RIGHTS_MS });
  const seen = useRef("");
  useEffect(() => {
    if (seen.current) rightsChanges.set(rightsChanges.value + 1);
    seen.current = value?.version;
  }, [value?.version]);
  return value?.namespaces ?? [];
}
