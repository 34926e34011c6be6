/** What pods use now, from the API that `kubectl top` asks, and how much disk space claims use. */

import { call } from "./api.js";
import { quantity } from "./format.js";
import { PODS, pathOf } from "./kinds.js";
import { useLoad } from "./signals.js";
import { keyOf } from "./streams.js";

const METRICS = { ...PODS, group: "metrics.k8s.io", version: "v1beta1" };
const AGAIN_MS = 15_000;
const CLAIMS_AGAIN_MS = 5000;
// So many names fit into the URL of one request, even through a proxy.
const CLAIMS_PER_REQUEST = 20;

/**
 * Returns what some pods use, by their keys. The agents of all these pods are asked, so select few.
 * @param {string | undefined} namespace
 * @param {Query | false} selectors false to ask for nothing
 * @returns {Map<string, Amounts> | undefined} nothing until the first answer, and if there is none
 */
export function useUsage(namespace, selectors) {
  /** @param {AbortSignal} signal */
  const load = async (signal) => {
    if (!selectors) return undefined;
    /** @type {{ items: ApiObject[] }} */
    const { items } = await call(pathOf(METRICS, namespace), { query: selectors, signal });
    /** @type {(pod: ApiObject, resource: string) => number} */
    const sum = ({ containers = [] }, resource) =>
      containers.reduce(
        (/** @type {number} */ all, /** @type {Json} */ each) => all + quantity(each.usage[resource]),
        0,
      );
    return new Map(
      items.map((pod) => [keyOf(pod.metadata), { cores: sum(pod, "cpu"), memoryBytes: sum(pod, "memory") }]),
    );
  };
  return useLoad(load, JSON.stringify([namespace, selectors]), { everyMs: AGAIN_MS }).value;
}

/**
 * Returns the disk usage of PersistentVolumeClaims by their keys. A claim is missing while it is not measured.
 * @param {string[]} keys each as NAMESPACE/NAME
 * @returns {Map<string, ClaimUsage> | undefined}
 */
export function useClaimUsage(keys) {
  /** @param {AbortSignal} signal */
  const load = async (signal) => {
    /** @type {ClaimUsage[]} */
    const usages = [];
    for (let start = 0; start < keys.length; start += CLAIMS_PER_REQUEST) {
      const query = { claims: keys.slice(start, start + CLAIMS_PER_REQUEST) };
      usages.push(...((await call("insight/v1/claims", { query, signal })).claims ?? []));
    }
    return new Map(usages.map((usage) => [usage.claim, usage]));
  };
  // With `version`, the known figures stay while a changed list is asked for.
  const options = { everyMs: keys.length && CLAIMS_AGAIN_MS, version: keys.join() };
  const { value, error } = useLoad(load, "", options);
  return error ? undefined : value;
}
