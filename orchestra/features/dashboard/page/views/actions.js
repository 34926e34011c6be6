/** What can be done with an object. An action that the user's roles do not allow is not offered. */

import { h } from "preact";
import { useState } from "preact/hooks";
import { call, merge } from "../lib/api.js";
import { tags } from "../lib/dom.js";
import { isComposeService, pathOf } from "../lib/kinds.js";
import { lazy } from "../lib/lazy.js";
import { now, useLoad } from "../lib/signals.js";
import { action, failure } from "../parts/bits.js";
import { Dialog } from "../parts/dialog.js";

const { div, input, label, p } = tags;

/** @typedef {import("./object.js").Subject & { path: string, onClose: () => void }} Asking */

const ROLLED_OUT = ["Deployment", "StatefulSet", "DaemonSet"];

/** @param {Asking} asking */
function Scale({ target, path, onClose }) {
  const { value: scale, error } = useLoad((signal) => call(`${path}/scale`, { signal }), path);
  const [typed, setTyped] = useState(/** @type {string | undefined} */ (undefined));
  if (!scale && !error) return null;
  const before = scale?.spec.replicas ?? 0;
  const confirm =
    Boolean(scale) && (() => merge(`${path}/scale`, { spec: { replicas: Number(typed ?? before) } }));
  const limits = { min: 0, max: 2 ** 31 - 1, required: true };
  return h(
    Dialog,
    { title: `Scale ${target.name}`, verb: "Scale", confirm, onClose },
    failure(error),
    label(
      { class: "field" },
      `Replicas (now ${before})`,
      input({
        type: "number",
        ...limits,
        value: typed ?? before,
        onInput: (event) => setTyped(event.currentTarget.value),
      }),
    ),
  );
}

/** @param {Asking} asking */
function Restart({ target, path, onClose }) {
  const confirm = () => {
    const annotations = { "kubectl.kubernetes.io/restartedAt": new Date(now() * 1000).toISOString() };
    return merge(path, { spec: { template: { metadata: { annotations } } } });
  };
  return h(
    Dialog,
    { title: `Restart ${target.name}`, verb: "Restart", confirm, onClose },
    p(null, "A rollout replaces all its pods by new ones with the same template."),
  );
}

/** @param {Asking} asking */
function Cordon({ target, object, path, onClose }) {
  // The dialog keeps its words while its own write changes the node.
  const [wasCordoned] = useState(Boolean(object.spec?.unschedulable));
  const verb = wasCordoned ? "Uncordon" : "Cordon";
  const confirm = () => merge(path, { spec: { unschedulable: wasCordoned ? null : true } });
  return h(
    Dialog,
    { title: `${verb} ${target.name}`, verb, confirm, onClose },
    p(
      null,
      wasCordoned ? "The node gets new pods again." : "The node gets no new pods. Those that it has stay.",
    ),
  );
}

const loadRollBack = lazy(async () => (await import("./roll-back.js")).RollBack);
const loadDelete = lazy(async () => (await import("./delete.js")).Delete);
const loadRestartJob = lazy(async () => (await import("./restart-job.js")).RestartJob);
const loadEditCompose = lazy(async () => (await import("./edit-compose.js")).EditCompose);
const loadDrain = lazy(async () => (await import("./drain.js")).Drain);

/**
 * Returns each offered action with what loads its dialog.
 * @param {import("./object.js").Subject} subject
 * @returns {[string, () => Promise<(asking: Asking) => Child>][]}
 */
function offered({ kind, object, may }) {
  /** @type {(verb: string, part?: string) => boolean} */
  const can = (verb, part = "") => may(verb, kind.group, kind.plural + part, object.metadata.name);
  const rolls =
    kind.group === "apps" && ROLLED_OUT.includes(kind.kind) && !object.spec.paused && can("patch");
  const revisions = kind.kind === "Deployment" ? "replicasets" : "controllerrevisions";
  const { annotations, ownerReferences } = object.metadata;
  // A stopped Job would stay stopped, and that of a CronJob is its owner's to run.
  const isRestartableJob =
    kind.group === "batch" &&
    kind.kind === "Job" &&
    !ownerReferences &&
    !object.spec.suspend &&
    !annotations?.["orchestra.dev/stopped-containers"];
  const cordons = !kind.group && kind.kind === "Node" && can("patch");
  /** @type {[string, boolean, () => Promise<(asking: Asking) => Child>][]} */
  const all = [
    [
      "Scale",
      kind.subresources.includes("scale") && can("get", "/scale") && can("patch", "/scale"),
      async () => Scale,
    ],
    ["Restart", rolls, async () => Restart],
    ["Restart", isRestartableJob && can("delete") && may("create", "batch", "jobs"), loadRestartJob],
    [
      "Edit Compose file",
      isComposeService(object) && can("patch") && may("list", "", "secrets"),
      loadEditCompose,
    ],
    ["Roll back", rolls && may("list", "apps", revisions), loadRollBack],
    [object.spec?.unschedulable ? "Uncordon" : "Cordon", cordons, async () => Cordon],
    ["Drain", cordons && may("list", "", "pods") && may("create", "", "pods/eviction"), loadDrain],
    ["Delete", kind.verbs.includes("delete") && can("delete"), loadDelete],
  ];
  return all.flatMap(([name, isOffered, load]) => (isOffered ? [[name, load]] : []));
}

/** @param {import("./object.js").Subject} subject */
export function Actions(subject) {
  const [open, setOpen] = useState(/** @type {{ dialog?: (asking: Asking) => Child, error?: Error }} */ ({}));
  const path = pathOf(subject.kind, subject.target.namespace, subject.target.name);
  const buttons = offered(subject).map(([name, load]) =>
    action(
      name,
      () =>
        load().then(
          (dialog) => setOpen({ dialog }),
          (error) => setOpen({ error }),
        ),
      name === "Delete" ? "warn" : "",
    ),
  );
  return div(
    { class: "buttons", role: "group", "aria-label": "Actions" },
    buttons,
    failure(open.error),
    open.dialog && h(open.dialog, { ...subject, path, onClose: () => setOpen({}) }),
  );
}
