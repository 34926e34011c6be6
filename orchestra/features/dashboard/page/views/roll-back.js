/** Rolls a workload back to an earlier revision, after showing what that changes in its pods. */

import { h } from "preact";
import { useState } from "preact/hooks";
import { call } from "../lib/api.js";
import { tags } from "../lib/dom.js";
import { duration, secondsOf } from "../lib/format.js";
import { pathOf, podsOf } from "../lib/kinds.js";
import { yamlOf } from "../lib/manifests.js";
import { now, useLoad, useNow } from "../lib/signals.js";
import { failure, loading } from "../parts/bits.js";
import { Dialog } from "../parts/dialog.js";
import { difference } from "../parts/difference.js";

const { label, option, p, select } = tags;

const CAUSE = "kubernetes.io/change-cause";

/** @typedef {{ number: number, template: Json, metadata: Metadata }} Revision */

/**
 * Returns a template with its keys in order, and without what a controller has added or left empty.
 * @param {Json} value
 * @returns {Json}
 */
function bare(value) {
  if (Array.isArray(value)) return value.map(bare);
  if (typeof value !== "object" || value === null) return value;
  const kept = Object.keys(value).filter(
    (key) => value[key] !== null && key !== "$patch" && key !== "pod-template-hash",
  );
  const entries = kept.sort().map((key) => [key, bare(value[key])]);
  return Object.fromEntries(entries.filter(([key, each]) => key !== "resources" || Object.keys(each).length));
}

/**
 * Returns the revisions whose template differs from the present one, the newest first.
 * @param {import("./object.js").Subject} subject
 * @param {AbortSignal} signal
 * @returns {Promise<Revision[]>}
 */
async function otherRevisions({ kind, object }, signal) {
  const plural = kind.kind === "Deployment" ? "replicasets" : "controllerrevisions";
  const path = pathOf({ ...kind, plural }, object.metadata.namespace);
  /** @type {{ items: ApiObject[] }} */
  const { items } = await call(path, { query: podsOf(kind, object), signal });
  return items
    .filter(({ metadata }) => metadata.ownerReferences?.some((owner) => owner.uid === object.metadata.uid))
    .map(({ metadata, revision, spec, data }) => ({
      number: revision ?? Number(metadata.annotations?.["deployment.kubernetes.io/revision"]),
      template: bare((spec ?? data.spec).template),
      metadata,
    }))
    .filter(({ template }) => yamlOf(template) !== yamlOf(bare(object.spec.template)))
    .sort((one, other) => other.number - one.number);
}

/** @param {Revision} revision */
function describe({ number, metadata }) {
  const age = duration(now() - secondsOf(metadata.creationTimestamp));
  return [`Revision ${number}`, `${age} old`, metadata.annotations?.[CAUSE]].filter(Boolean).join(", ");
}

/** @param {import("./actions.js").Asking} asking */
export function RollBack(asking) {
  const { target, object, path, onClose } = asking;
  const { value: revisions, error } = useLoad((signal) => otherRevisions(asking, signal), path);
  const [index, setIndex] = useState(0);
  // An option holds only text, so the whole dialog is drawn again for the ages in it.
  useNow();
  const chosen = revisions?.[index];
  /** @param {Revision} revision */
  const rollBack = ({ template, metadata }) => {
    const annotations = { ...object.metadata.annotations, [CAUSE]: metadata.annotations?.[CAUSE] };
    const body = [
      // The write fails unless the template is still the one whose difference the user has seen.
      { op: "test", path: "/metadata/generation", value: object.metadata.generation },
      { op: "replace", path: "/spec/template", value: template },
      { op: "add", path: "/metadata/annotations", value: annotations },
    ];
    return call(path, { method: "PATCH", type: "application/json-patch+json", body });
  };
  return h(
    Dialog,
    {
      title: `Roll back ${target.name}`,
      verb: "Roll back",
      confirm: chosen ? () => rollBack(chosen) : false,
      onClose,
    },
    revisions ? !chosen && p(null, "It has no other revision to go back to.") : (failure(error) ?? loading()),
    chosen && [
      label(
        { class: "field" },
        "Go back to",
        select(
          { value: index, onChange: (event) => setIndex(Number(event.currentTarget.value)) },
          revisions?.map((revision, at) => option({ value: at }, describe(revision))),
        ),
      ),
      difference(yamlOf(bare(object.spec.template)), yamlOf(chosen.template)),
    ],
  );
}
