/** Asks before a deletion, and says what goes with the object, what stays, and whether data is erased. */

import { h } from "preact";
import { useState } from "preact/hooks";
import { call, hasCode } from "../lib/api.js";
import { tags } from "../lib/dom.js";
import { useLoad } from "../lib/signals.js";
import { failure, icon, loading } from "../parts/bits.js";
import { Dialog } from "../parts/dialog.js";

const { p, span } = tags;

/**
 * The sentences about a deletion.
 * @typedef {object} Effects
 * @property {string[]} [erased] about data that is lost
 * @property {(string | false)[]} [notes]
 */
/** @typedef {(object: ApiObject, signal: AbortSignal) => Promise<Effects>} Describe */

// The annotations of a volume whose data the claims of other namespaces share, and of their volumes.
const SHARED_WITH = "orchestra.dev/shared-with";
const LINKED_TO = "orchestra.dev/link-to";
/** @type {Record<string, string>} What a workload consists of, where that is not just pods. */
const PARTS = { Pod: "containers", CronJob: "Jobs and their pods" };
const NAMED_MAX = 8;
const WITH_COPIES = "with its snapshots and copies";

/** @param {string[]} names */
function listed(names) {
  const rest = names.length - NAMED_MAX;
  return new Intl.ListFormat("en").format(rest > 1 ? [...names.slice(0, NAMED_MAX), `${rest} more`] : names);
}

/**
 * Returns an object or a list, or undefined if it does not exist or the user may not read it.
 * @param {string} path
 * @param {AbortSignal} signal
 */
function read(path, signal) {
  return call(path, { signal }).catch((error) => {
    if (!hasCode(error, 403) && !hasCode(error, 404)) throw error;
  });
}

/**
 * Returns the objects of a namespace, or undefined if the user may not list them.
 * @param {string} plural
 * @param {string | undefined} namespace
 * @param {AbortSignal} signal
 * @returns {Promise<ApiObject[] | undefined>}
 */
async function list(plural, namespace, signal) {
  const api = plural === "ingresses" ? "apis/networking.k8s.io/v1" : "api/v1";
  return (await read(`${api}/namespaces/${namespace}/${plural}`, signal))?.items;
}

/**
 * Whether a volume's data is erased once its claim is gone. See `ends_with_claim` in deleted_claims.py.
 * @param {ApiObject} volume
 */
function endsWithClaim({ metadata, spec }) {
  const hasProvisioner = spec.csi || metadata.annotations?.["pv.kubernetes.io/provisioned-by"];
  return Boolean(hasProvisioner) && spec.persistentVolumeReclaimPolicy === "Delete";
}

/**
 * Says what becomes of the data of claims that are deleted.
 * @param {ApiObject[]} claims
 * @param {AbortSignal} signal
 * @returns {Promise<Required<Effects>>}
 */
async function dataOf(claims, signal) {
  const fates = await Promise.all(
    claims.map(async ({ spec }) => {
      if (!spec.volumeName) return "empty";
      const volume = await read(`api/v1/persistentvolumes/${spec.volumeName}`, signal);
      if (!volume) return "unknown";
      if (volume.metadata.annotations?.[LINKED_TO]) return "shared";
      if (!endsWithClaim(volume)) return "kept";
      return volume.metadata.annotations?.[SHARED_WITH] ? "shared" : "erased";
    }),
  );
  /** @type {(fate: string, ending: string) => string[]} */
  const say = (fate, ending) => {
    const names = claims.filter((_, index) => fates[index] === fate).map((claim) => claim.metadata.name);
    return names.length
      ? [`The data of the claim${names.length > 1 ? "s" : ""} ${listed(names)} ${ending}.`]
      : [];
  };
  return {
    erased: [
      ...say("erased", `is erased, ${WITH_COPIES}`),
      ...say(
        "unknown",
        `is erased, ${WITH_COPIES}, unless an administrator has set its volume to Retain or made it by hand`,
      ),
      ...say("shared", "is erased with the last claim that shares it, unless its volume is set to Retain"),
    ],
    notes: say("kept", "stays in its PersistentVolume"),
  };
}

/**
 * Returns the claims, Secrets and ConfigMaps that a pod's spec names, each as "KIND NAME".
 * @param {Json} spec
 */
function usedBy({ volumes = [], containers = [], initContainers = [] }) {
  /** @type {Json[]} */
  const sources = [
    ...volumes.flatMap((/** @type {Json} */ volume) => volume.projected?.sources ?? volume),
    ...[...containers, ...initContainers].flatMap(({ env = [], envFrom = [] }) => [
      ...env.flatMap((/** @type {Json} */ variable) => variable.valueFrom ?? []),
      ...envFrom,
    ]),
  ];
  const used = sources.flatMap((each) => {
    const secret = each.secret ?? each.secretRef ?? each.secretKeyRef;
    const map = each.configMap ?? each.configMapRef ?? each.configMapKeyRef;
    if (each.persistentVolumeClaim) return `PersistentVolumeClaim ${each.persistentVolumeClaim.claimName}`;
    if (secret) return `Secret ${secret.name ?? secret.secretName}`;
    // The masters add this one to every pod.
    return map && map.name !== "kube-root-ca.crt" ? `ConfigMap ${map.name}` : [];
  });
  return [...new Set(used)];
}

/**
 * Returns the names of the unfinished pods that use a claim, a Secret or a ConfigMap.
 * @param {ApiObject} object
 * @param {AbortSignal} signal
 */
async function usersOf({ kind, metadata }, signal) {
  const pods = await list("pods", metadata.namespace, signal);
  return (pods ?? [])
    .filter(
      ({ spec, status }) =>
        !["Succeeded", "Failed"].includes(status?.phase) && usedBy(spec).includes(`${kind} ${metadata.name}`),
    )
    .map((pod) => pod.metadata.name);
}

/**
 * Returns the claims that the garbage collector deletes after an object.
 * @param {ApiObject} owner
 * @param {ApiObject[]} claims
 */
function ownedBy({ metadata }, claims) {
  return claims.filter((claim) => claim.metadata.ownerReferences?.some(({ uid }) => uid === metadata.uid));
}

/** @type {Describe} */
async function ofWorkload(object, signal) {
  const { kind, metadata, spec } = object;
  const template = kind === "Pod" ? object : (spec.jobTemplate?.spec ?? spec).template;
  const [claims, services = [], ingresses = []] = await Promise.all(
    ["persistentvolumeclaims", "services", "ingresses"].map((plural) =>
      list(plural, metadata.namespace, signal),
    ),
  );
  /** @type {string[]} */
  const prefixes = (spec.volumeClaimTemplates ?? []).map(
    (/** @type {Json} */ each) => `${each.metadata.name}-${metadata.name}-`,
  );
  const ofReplicas = (claims ?? []).filter(({ metadata: { name } }) =>
    prefixes.some((prefix) => name.startsWith(prefix) && /^\d+$/.test(name.slice(prefix.length))),
  );
  const takesClaims =
    prefixes.length > 0 && spec.persistentVolumeClaimRetentionPolicy?.whenDeleted === "Delete";
  const going = [...new Set([...ownedBy(object, claims ?? []), ...(takesClaims ? ofReplicas : [])])];
  const data = await dataOf(going, signal);
  if (takesClaims && !claims)
    data.erased.push("The claims of its pods are deleted too, which may erase their data.");
  /** @type {Json[]} */
  const volumes = template.spec.volumes ?? [];
  const temporary = volumes
    .filter((volume) => volume.emptyDir || volume.ephemeral)
    .map((volume) => volume.name);
  if (temporary.length)
    data.erased.push(`The files in its temporary volumes are erased: ${listed(temporary)}.`);

  const serving = services.filter(({ spec: { selector = {} } }) => {
    const terms = Object.entries(selector);
    return terms.length > 0 && terms.every(([key, value]) => template.metadata?.labels?.[key] === value);
  });
  const routing = ingresses.filter(({ spec: { defaultBackend, rules = [] } }) => {
    /** @type {Json[]} */
    const paths = rules.flatMap((/** @type {Json} */ rule) => rule.http?.paths ?? []);
    const backends = [defaultBackend, ...paths.map((path) => path.backend)];
    return backends.some((backend) =>
      serving.some((service) => service.metadata.name === backend?.service?.name),
    );
  });
  /** @type {(kind: string, objects: ApiObject[]) => string[]} */
  const named = (kind, objects) => objects.map((each) => `${kind} ${each.metadata.name}`);
  const gone = named("PersistentVolumeClaim", going);
  const staying = [
    ...new Set([
      ...named("PersistentVolumeClaim", ofReplicas),
      ...usedBy(template.spec),
      ...named("Service", serving),
      ...named("Ingress", routing),
    ]),
  ].filter((each) => !gone.includes(each));
  const keepsData = staying.some((each) => each.startsWith("PersistentVolumeClaim "));
  return {
    erased: data.erased,
    notes: [
      `Its ${PARTS[kind] ?? "pods"} go with it, and so do their logs and their files outside of volumes.`,
      ...data.notes,
      staying.length > 0 && `What stays: ${listed(staying)}.`,
      keepsData && "A claim that stays keeps its data.",
    ],
  };
}

/** @type {Describe} */
async function ofClaim(claim, signal) {
  const [{ erased, notes }, users] = await Promise.all([dataOf([claim], signal), usersOf(claim, signal)]);
  return {
    erased,
    notes: [
      ...notes,
      !claim.spec.volumeName && "It has no volume yet, and so no data.",
      users.length > 0 &&
        `It is in use by ${listed(users)}. It stays until no pod has it, which a restart may bring about, and no new pod can start with it.`,
    ],
  };
}

/** @type {Describe} */
async function ofValues(object, signal) {
  const users = await usersOf(object, signal);
  return {
    erased: ["Its values are erased."],
    notes: [
      users.length > 0 &&
        `It is in use by ${listed(users)}. Running pods stay, but new ones that need it cannot start.`,
    ],
  };
}

/** @type {Describe} */
async function ofNamespace({ metadata }, signal) {
  const claims = await list("persistentvolumeclaims", metadata.name, signal);
  const { erased, notes } = await dataOf(claims ?? [], signal);
  return {
    erased: claims ? erased : ["The data of its claims is erased, unless their volumes are set to Retain."],
    notes: ["Everything in it goes with it: all applications, Secrets and claims.", ...notes],
  };
}

/** @type {Describe} */
async function ofVolume(volume) {
  const isBound = volume.status?.phase === "Bound";
  const waits = isBound && `It stays until its claim ${volume.spec.claimRef.name} is deleted too.`;
  if (!endsWithClaim(volume)) return { notes: [waits, "Its data stays on the disk."] };
  return {
    erased: [`Its data is erased${isBound ? " once it has no claim" : ""}, ${WITH_COPIES}.`],
    notes: [waits],
  };
}

/** @type {Describe} */
async function ofOther(object, signal) {
  const { namespace } = object.metadata;
  const claims = namespace ? await list("persistentvolumeclaims", namespace, signal) : [];
  const { erased, notes } = await dataOf(ownedBy(object, claims ?? []), signal);
  return {
    erased,
    notes: ["Objects that name it as their owner go with it. Those that it only refers to stay.", ...notes],
  };
}

/** @type {Record<string, Describe>} By GROUP/KIND. */
const DESCRIPTIONS = {
  "/ConfigMap": ofValues,
  "/Namespace": ofNamespace,
  "/Node": async () => ({
    notes: ["Its pods go with it, without a drain. The data of its volumes stays on the machine's disk."],
  }),
  "/PersistentVolume": ofVolume,
  "/PersistentVolumeClaim": ofClaim,
  "/Pod": ofWorkload,
  "/ReplicationController": ofWorkload,
  "/Secret": ofValues,
  "apiextensions.k8s.io/CustomResourceDefinition": async ({ spec }) => ({
    erased: [
      `Every ${spec.names.kind} of the cluster is deleted too, with the objects and the data that it owns.`,
    ],
  }),
  "apps/DaemonSet": ofWorkload,
  "apps/Deployment": ofWorkload,
  "apps/ReplicaSet": ofWorkload,
  "apps/StatefulSet": ofWorkload,
  "batch/CronJob": ofWorkload,
  "batch/Job": ofWorkload,
  "snapshot.storage.k8s.io/VolumeSnapshot": async () => ({
    erased: ["The snapshot's data is erased, unless its deletion policy is Retain."],
    notes: ["The claim from which it was taken stays."],
  }),
};

/** @param {import("./actions.js").Asking} asking */
export function Delete({ kind, target, object, path, onClose }) {
  const describe = DESCRIPTIONS[`${kind.group}/${kind.kind}`] ?? ofOther;
  const { value: effects, error } = useLoad((signal) => describe(object, signal), path);
  // With the uid, a new object of the same name is never deleted in this one's place.
  const [body] = useState({ preconditions: { uid: object.metadata.uid }, propagationPolicy: "Background" });
  const confirm = Boolean(effects || error) && (() => call(path, { method: "DELETE", body }));
  const where = target.namespace ? ` in ${target.namespace}` : "";
  const owner = object.metadata.ownerReferences?.find((each) => each.controller);
  return h(
    Dialog,
    { title: `Delete ${target.name}`, verb: "Delete", confirm, onClose, isDangerous: true },
    p(null, `This deletes the ${target.kind}${where}. It cannot be undone.`),
    !effects && (failure(error) ?? loading()),
    effects?.erased?.map((text) => p({ class: "notice BAD" }, icon("BAD"), span(null, text))),
    effects?.notes?.map((text) => text && p(null, text)),
    owner && p(null, `It belongs to the ${owner.kind} ${owner.name}, which stays and may replace it.`),
  );
}
