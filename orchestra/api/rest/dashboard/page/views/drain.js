/** Drains a node: cordons it, and evicts its pods within their budgets, one of each workload at a time. */

import { h } from "preact";
import { useState } from "preact/hooks";
import { ApiError, call, hasCode, merge } from "../lib/api.js";
import { tags } from "../lib/dom.js";
import { counted } from "../lib/format.js";
import { findKind, groupOf, PODS, pathOf } from "../lib/kinds.js";
import { pause, useLoad } from "../lib/signals.js";
import { keyOf } from "../lib/streams.js";
import { badge, checkbox, failure, loading, prose } from "../parts/bits.js";
import { Dialog } from "../parts/dialog.js";

const { li, p, span, ul } = tags;

const LOOK_MS = 500;
// A replacement that is not ready after this long does not hold up the drain.
const REPLACEMENT_MS = 60_000;
const AT_ONCE = 4;

/** @typedef {(pod: ApiObject, state: State, text: string) => void} Tell */

/** @param {ApiObject} pod */
const ownerOf = (pod) => pod.metadata.ownerReferences?.find((owner) => owner.controller);
/** @param {ApiObject} pod */
const isRunning = (pod) => !["Succeeded", "Failed"].includes(pod.status.phase);
/** @type {(pod: ApiObject, source: string) => boolean} */
const hasVolume = (pod, source) =>
  Boolean(pod.spec.volumes?.some((/** @type {Json} */ volume) => volume[source]));
/** @param {ApiObject} pod */
const losesSomething = (pod) => isRunning(pod) && (!ownerOf(pod) || hasVolume(pod, "emptyDir"));

/**
 * Returns the pods that a drain evicts. Those of DaemonSets and static ones would come back at once.
 * @param {string} node
 * @param {AbortSignal} signal
 */
async function podsToEvict(node, signal) {
  /** @type {{ items: ApiObject[] }} */
  const { items } = await call(pathOf(PODS, ""), {
    query: { fieldSelector: `spec.nodeName=${node}` },
    signal,
  });
  const isStatic = (/** @type {ApiObject} */ pod) =>
    pod.metadata.annotations?.["kubernetes.io/config.mirror"];
  return items.filter((pod) => ownerOf(pod)?.kind !== "DaemonSet" && !isStatic(pod));
}

/**
 * Returns how many ready pods a pod's controller has, or 0 if it cannot be read or does not say.
 * @param {ApiObject} pod
 * @param {AbortSignal} signal
 */
async function readyBeside(pod, signal) {
  const owner = ownerOf(pod);
  if (!owner || !["ReplicaSet", "StatefulSet", "ReplicationController"].includes(owner.kind)) return 0;
  const path = pathOf(
    await findKind(groupOf(owner.apiVersion), owner.kind),
    pod.metadata.namespace,
    owner.name,
  );
  const found = await call(path, { signal }).catch((error) => {
    if (!hasCode(error, 403) && !hasCode(error, 404)) throw error;
  });
  return found?.status.readyReplicas ?? 0;
}

/**
 * @param {ApiObject} pod
 * @param {Tell} tell
 * @param {AbortSignal} signal
 */
async function evict(pod, tell, signal) {
  const { namespace, name, uid } = pod.metadata;
  const path = pathOf(PODS, namespace, name);
  const body = { metadata: { namespace, name }, deleteOptions: { preconditions: { uid } } };
  const readyBefore = await readyBeside(pod, signal);
  /** @type {(request: () => Promise<boolean>) => Promise<void>} */
  const untilDone = async (request) => {
    const attempt = () =>
      request().catch((error) => {
        // The pod is gone, or another one has its name.
        if (hasCode(error, 404) || hasCode(error, 409)) return true;
        if (!(error instanceof ApiError && error.isPassing)) throw error;
        tell(pod, "BUSY", error.code === 429 ? "Waits for its disruption budget" : error.message);
        return false;
      });
    while (!(await attempt())) await pause(LOOK_MS, signal);
  };
  await untilDone(async () => Boolean(await call(`${path}/eviction`, { method: "POST", body, signal })));
  tell(pod, "LEAVING", "Stopping");
  await untilDone(async () => (await call(path, { signal })).metadata.uid !== uid);
  const patientUntil = performance.now() + REPLACEMENT_MS;
  while ((await readyBeside(pod, signal)) < readyBefore) {
    if (performance.now() > patientUntil)
      return tell(pod, "BAD", "Evicted, and its replacement is not ready");
    tell(pod, "BUSY", "Waits for its replacement");
    await pause(LOOK_MS, signal);
  }
  tell(pod, "WELL", "Evicted");
}

/** @param {import("./actions.js").Asking} asking */
export function Drain({ target, path, onClose }) {
  const { value: planned, error } = useLoad((signal) => podsToEvict(target.name, signal), target.name);
  const [acceptsLoss, setAcceptsLoss] = useState(false);
  const [evicted, setEvicted] = useState(/** @type {ApiObject[] | undefined} */ (undefined));
  const [progress, setProgress] = useState(/** @type {Record<string, [State, string]>} */ ({}));
  const [isDone, setDone] = useState(false);
  const pods = evicted ?? planned ?? [];
  const isRefused = (/** @type {ApiObject[]} */ some) => some.some(losesSomething) && !acceptsLoss;

  /** @param {AbortSignal} signal */
  const drain = async (signal) => {
    await merge(path, { spec: { unschedulable: true } });
    // Until the cordon, the node may have got further pods.
    const found = await podsToEvict(target.name, signal);
    setEvicted(found);
    if (isRefused(found)) throw new Error("the node has got a pod that would lose something");
    /** @type {Tell} */
    const tell = (pod, state, text) => setProgress((all) => ({ ...all, [pod.metadata.uid]: [state, text] }));
    const workloads = Map.groupBy(found, (pod) => (ownerOf(pod) ?? pod.metadata).uid).values();
    // The workers share one iterator, so each workload goes to one of them.
    const work = async () => {
      for (const some of workloads) for (const pod of some) await evict(pod, tell, signal);
    };
    await Promise.all(Array.from({ length: AT_ONCE }, work));
    setDone(true);
  };

  /** @param {ApiObject} pod */
  const line = (pod) => {
    const loss = ownerOf(pod) ? "Loses its emptyDir" : "Is not replaced";
    const said = progress[pod.metadata.uid] ?? (losesSomething(pod) && /** @type {const} */ (["BAD", loss]));
    return li({ key: pod.metadata.uid }, span(null, keyOf(pod.metadata)), said && badge(said[0], said[1]));
  };
  const plan = `This cordons the node and evicts ${counted(pods.length, "pod")}, while this dialog is open. Those of DaemonSets stay.`;
  const copies = ` Before you switch it off, \`orchestra drain ${target.name} --ignore-daemonsets\` waits for its mirrored volumes and for the last copies of its replicated volumes.`;
  const result = `The node is drained.${pods.some((pod) => hasVolume(pod, "persistentVolumeClaim")) ? copies : ""}`;
  const confirm = Boolean(planned) && !isRefused(pods) && drain;
  return h(
    Dialog,
    { title: `Drain ${target.name}`, verb: "Drain", confirm, onClose, isDangerous: true, staysOpen: true },
    planned ? p({ role: "status" }, prose(isDone ? result : plan)) : (failure(error) ?? loading()),
    pods.length > 0 && ul({ class: "drained", tabIndex: 0, "aria-label": "Pods" }, pods.map(line)),
    !isDone &&
      pods.some(losesSomething) &&
      checkbox("Evict the marked pods too", acceptsLoss, setAcceptsLoss),
  );
}
