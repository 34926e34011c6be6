/** Restarts a Job. Its pods cannot be replaced, so an equal Job takes its place, as with `compose restart`. */

import { h } from "preact";
import { ApiError, call, hasCode } from "../lib/api.js";
import { deleteAndWait } from "../lib/compose.js";
import { tags } from "../lib/dom.js";
import { pathOf } from "../lib/kinds.js";
import { RETRY_MS_MAX } from "../lib/signals.js";
import { Dialog } from "../parts/dialog.js";

// The labels and the annotation that belong to one Job alone.
const OWN_KEY = /^(batch\.kubernetes\.io\/)?(controller-uid|job-name)$|^orchestra\.dev\/predecessors$/;

/** @param {Record<string, string>} [map] */
function inherited(map = {}) {
  return Object.fromEntries(Object.entries(map).filter(([key]) => !OWN_KEY.test(key)));
}

/** @param {ApiObject} job */
function successorOf({ apiVersion, kind, metadata: { name, namespace, labels, annotations }, spec }) {
  const metadata = { name, namespace, labels: inherited(labels), annotations: inherited(annotations) };
  if (spec.manualSelector) return { apiVersion, kind, metadata, spec };
  const template = structuredClone(spec.template);
  template.metadata.labels = inherited(template.metadata.labels);
  return { apiVersion, kind, metadata, spec: { ...spec, selector: undefined, template } };
}

/**
 * Creates an object, and outlasts a master's restart, since nothing else remembers the deleted Job.
 * @param {string} path
 * @param {object} body
 */
async function create(path, body) {
  for (;;) {
    try {
      return await call(path, { method: "POST", body });
    } catch (error) {
      if (!(error instanceof ApiError && error.isPassing)) throw error;
      await new Promise((done) => setTimeout(done, RETRY_MS_MAX));
    }
  }
}

/** @param {import("./actions.js").Asking} asking */
export function RestartJob({ kind, target, object, onClose }) {
  const confirm = async () => {
    const jobs = pathOf(kind, target.namespace);
    const body = successorOf(object);
    // A Job is deleted only if nothing but its own existence stands in the way of the new one.
    await call(jobs, { method: "POST", body, query: { dryRun: "All" } }).catch((error) => {
      if (!hasCode(error, 409)) throw error;
    });
    await deleteAndWait(object);
    await create(jobs, body);
  };
  return h(
    Dialog,
    { title: `Restart ${target.name}`, verb: "Restart", confirm, onClose },
    tags.p(
      null,
      "This deletes the Job with its pods and their logs, and creates it again. Its claims keep their data. " +
        "Keep this page open until the new Job appears.",
    ),
  );
}
