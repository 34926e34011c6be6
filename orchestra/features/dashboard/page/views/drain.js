/** Has the masters drain a node, and shows their progress. They decide everything (see drains_v1.proto). */

import { h } from "preact";
import { useState } from "preact/hooks";
import { ApiError, call, merge } from "../lib/api.js";
import { tags } from "../lib/dom.js";
import { counted } from "../lib/format.js";
import { pause, useLoad } from "../lib/signals.js";
import { badge, checkbox, failure, loading, prose } from "../parts/bits.js";
import { Dialog } from "../parts/dialog.js";

const { li, p, span, ul } = tags;

const LOOK_MS = 500;
const STATE_MS = 3000;
// A replacement that is not ready after this long does not hold up the drain.
const PATIENCE_SECONDS = 60;

/** @typedef {{ namespace: string, name: string, uid: string, isEvicted?: true, reason?: string, loss?: string }} Pod */
/**
 * @typedef {object} Progress
 * @property {Json} [state]
 * @property {Pod[]} [pods]
 * @property {Record<string, string>} [waits]
 * @property {Record<string, string>} [immovable]
 * @property {string[]} [warnings]
 * @property {string[]} [failures]
 * @property {true} [isDrained]
 */

/**
 * @param {object} request
 * @param {AbortSignal} signal
 * @returns {Promise<Progress>}
 */
function step(request, signal) {
  const body = { ignoreDaemonsets: true, patienceSeconds: PATIENCE_SECONDS, ...request };
  return call("drains/v1/step", { method: "POST", body, signal });
}

/** @type {(label: string, lines: string[]) => Child} */
const notes = (label, lines) =>
  lines.length > 0 &&
  ul(
    { class: "drain-notes", "aria-label": label },
    lines.map((line) => li({ key: line }, prose(line))),
  );

/**
 * Says whether a cordoned node is drained. The masters do not know whether anybody is draining it.
 * @param {{ node: string }} props
 */
export function DrainState({ node }) {
  const request = { node, mode: "PREVIEW", force: true, deleteEmptydirData: true };
  const { value, error } = useLoad((signal) => step(request, signal), node, { everyMs: STATE_MS });
  if (error || !value) return failure(error);
  const left = [
    value.pods && `${counted(value.pods.length, "pod")} left`,
    ...Object.keys(value.waits ?? {}).map((subject) => `${subject} is missing`),
    ...(value.failures ?? []),
  ];
  const text = value.isDrained
    ? "This node is drained. Its machine can be switched off."
    : `This node is cordoned, but not drained: ${left.filter(Boolean).sort().join("; ")}. ` +
      "A drain goes on only while its dialog is open or its command runs.";
  return p({ class: `notice ${value.isDrained ? "IDLE" : "BUSY"}`, role: "status" }, span(null, prose(text)));
}

/** @param {import("./actions.js").Asking} asking */
export function Drain({ target, path, onClose }) {
  const node = target.name;
  const { value: preview, error } = useLoad((signal) => step({ node, mode: "PREVIEW" }, signal), node);
  const [acceptsLoss, setAcceptsLoss] = useState(false);
  const [progress, setProgress] = useState(/** @type {Progress | undefined} */ (undefined));
  const left = (progress ?? preview)?.pods ?? [];
  const pods = new Map([...(preview?.pods ?? []), ...left].map((pod) => [pod.uid, pod]));
  const hasLosses = left.some((pod) => pod.loss);

  /** @param {AbortSignal} signal */
  const drain = async (signal) => {
    await merge(path, { spec: { unschedulable: true } });
    const request = { node, force: acceptsLoss, deleteEmptydirData: acceptsLoss };
    // Until the cordon, the node may have got further pods.
    let latest = await step({ ...request, mode: "PREVIEW" }, signal);
    // Even an empty node gets a step that is no preview, which puts the drain into the history.
    latest = { ...latest, isDrained: undefined };
    while (!latest.isDrained && !latest.failures) {
      latest = await step({ ...request, state: latest.state }, signal).catch((error) => {
        if (!(error instanceof ApiError && error.isPassing)) throw error;
        return { ...latest, waits: { "the masters": error.message } };
      });
      setProgress(latest);
      if (!latest.isDrained) await pause(LOOK_MS, signal);
    }
    setProgress(latest);
    if (latest.failures) throw new Error(`The drain has failed: ${latest.failures.join("; ")}`);
  };

  /** @type {(pod: Pod) => Child} */
  const status = (pod) => {
    if (progress?.state && !left.includes(pod)) return badge("WELL", "Evicted");
    if (pod.reason) return badge("BUSY", "Waits");
    if (pod.isEvicted) return badge("LEAVING", "Stopping");
    return pod.loss && badge("BAD", pod.loss);
  };
  /** @param {Pod} pod */
  const line = (pod) => li({ key: pod.uid }, span(null, `${pod.namespace}/${pod.name}`), status(pod));
  const immovable = Object.entries(preview?.immovable ?? {}).map(
    ([name, why]) => `${name} cannot move: ${why}`,
  );
  const waits = [
    ...(progress?.pods ?? []).filter((pod) => pod.reason).map((pod) => `${pod.name} waits: ${pod.reason}`),
    ...Object.entries(progress?.waits ?? {}).map(([subject, why]) => `Waits for ${subject}: ${why}`),
  ];
  const summary = progress?.isDrained
    ? "The node is drained. Its machine can be switched off."
    : `This cordons the node and evicts ${counted(pods.size, "pod")}. Closing this dialog stops the drain, and leaves the node cordoned.`;
  const confirm = Boolean(preview) && (acceptsLoss || !hasLosses) && drain;
  return h(
    Dialog,
    {
      title: `Drain ${node}`,
      verb: "Drain",
      confirm,
      onClose,
      isDangerous: true,
      staysOpen: true,
      stopVerb: "Stop draining",
    },
    preview ? p({ role: "status" }, summary) : (failure(error) ?? loading()),
    notes("Applications that cannot move", immovable.sort()),
    pods.size > 0 &&
      ul({ class: "drained", tabIndex: 0, "aria-label": "Pods" }, [...pods.values()].map(line)),
    notes("Progress", [...waits.sort(), ...((progress ?? preview)?.warnings ?? [])]),
    hasLosses && checkbox("Evict the marked pods too", acceptsLoss, setAcceptsLoss),
  );
}
