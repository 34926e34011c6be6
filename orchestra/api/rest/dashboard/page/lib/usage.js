/** What pods use now, from the API that `kubectl top` asks. */

import { call } from "./api.js";
import { PODS, pathOf } from "./kinds.js";
import { useLoad } from "./signals.js";
import { keyOf } from "./streams.js";

const METRICS = { ...PODS, group: "metrics.k8s.io", version: "v1beta1" };
const AGAIN_MS = 15_000;
/** @type {Record<string, number>} The masters use the first few, and metrics-server also the small ones. */
const FACTORS = {
  "": 1,
  m: 1e-3,
  Ki: 2 ** 10,
  Mi: 2 ** 20,
  Gi: 2 ** 30,
  Ti: 2 ** 40,
  k: 1e3,
  u: 1e-6,
  n: 1e-9,
};

/** @param {string} quantity */
function amountOf(quantity) {
  return Number.parseFloat(quantity) * (FACTORS[quantity.replace(/^[\d.]+/, "")] ?? 1);
}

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
        (/** @type {number} */ all, /** @type {Json} */ each) => all + amountOf(each.usage[resource]),
        0,
      );
    return new Map(
      items.map((pod) => [keyOf(pod.metadata), { cores: sum(pod, "cpu"), memoryBytes: sum(pod, "memory") }]),
    );
  };
  return useLoad(load, JSON.stringify([namespace, selectors]), { everyMs: AGAIN_MS }).value;
}
