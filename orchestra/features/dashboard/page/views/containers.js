/** The containers of a pod or a workload, each with its image, ports, limits, variables and mounts. */

import { tags } from "../lib/dom.js";
import { bytes, cores, counted, quantity } from "../lib/format.js";
import { badge, link } from "../parts/bits.js";

const { article, code, dd, details, div, dl, dt, h2, h3, li, section, span, summary, ul } = tags;

// A longer list of variables or mounts shows this many, and the others on request.
const SHOWN_MAX = 12;
// The volume through which every pod gets the token of its ServiceAccount.
const TOKEN_VOLUME = /^kube-api-access-/;

/**
 * Returns the spec of a pod or of a workload's pods, or undefined for other kinds.
 * @param {Kind} kind
 * @param {ApiObject} object
 */
function podSpecOf({ group, kind }, { spec }) {
  if (!group && kind === "Pod") return spec;
  if (!["", "apps", "batch"].includes(group)) return undefined;
  return (spec?.jobTemplate?.spec ?? spec)?.template?.spec;
}

/** @param {Child[]} words */
function faint(...words) {
  return span({ class: "faint" }, ...words);
}

/**
 * Returns a list of names with their values.
 * @param {[string, Child][]} pairs
 */
function pairList(pairs) {
  /** @param {[string, Child][]} some */
  const list = (some) =>
    ul(
      { class: "pairs" },
      some.map(([name, value]) => li(null, code(null, name), span(null, value))),
    );
  if (pairs.length <= SHOWN_MAX + 2) return pairs.length > 0 && list(pairs);
  const rest = pairs.slice(SHOWN_MAX);
  return [list(pairs.slice(0, SHOWN_MAX)), details(null, summary(null, `${rest.length} more`), list(rest))];
}

/** @param {Json} port */
function portText({ containerPort, protocol = "TCP", name, hostPort }) {
  const notes = [name, hostPort && `port ${hostPort} of the node`].filter(Boolean).join(", ");
  return `${containerPort}/${protocol}${notes && ` (${notes})`}`;
}

/** @param {Record<string, string> | undefined} amounts requests or limits */
function amountsText(amounts = {}) {
  /** @type {Record<string, (amount: number) => string>} */
  const formats = {
    cpu: (amount) => `${cores(amount)} of CPU`,
    memory: (amount) => `${bytes(amount)} of memory`,
    "ephemeral-storage": (amount) => `${bytes(amount)} of disk`,
  };
  return Object.entries(amounts)
    .map(
      ([name, text]) =>
        (Object.hasOwn(formats, name) && formats[name]?.(quantity(text))) || `${text} of ${name}`,
    )
    .join(", ");
}

/**
 * Returns a container's variables. One that comes from a Secret shows where it comes from, never its value.
 * @param {Json} container
 * @param {(kind: string, name: string) => Child} linkTo
 * @returns {[string, Child][]}
 */
function variables({ env = [], envFrom = [] }, linkTo) {
  /** @param {Json} source */
  const origin = ({ configMapKeyRef, secretKeyRef, fieldRef, resourceFieldRef, fileKeyRef }) => {
    const keyRef = configMapKeyRef ?? secretKeyRef;
    if (keyRef)
      return faint(
        "key ",
        code(null, keyRef.key),
        " of ",
        linkTo(secretKeyRef ? "Secret" : "ConfigMap", keyRef.name),
      );
    if (fileKeyRef) return faint(`key ${fileKeyRef.key} of the file ${fileKeyRef.path}`);
    return faint(
      fieldRef ? `the pod's ${fieldRef.fieldPath}` : `the container's ${resourceFieldRef?.resource}`,
    );
  };
  return [
    ...envFrom.map((/** @type {Json} */ { prefix = "", configMapRef, secretRef }) => [
      `${prefix}*`,
      faint("all keys of ", linkTo(secretRef ? "Secret" : "ConfigMap", (secretRef ?? configMapRef).name)),
    ]),
    ...env.map((/** @type {Json} */ { name, value, valueFrom }) => [
      name,
      valueFrom ? origin(valueFrom) : value ? code(null, value) : faint("empty"),
    ]),
  ];
}

/**
 * Says where a volume's files come from.
 * @param {Json} volume
 * @param {(kind: string, name: string) => Child} linkTo
 * @returns {Child}
 */
function volumeSource({ name: _name, ...sources }, linkTo) {
  const { persistentVolumeClaim, configMap, secret, hostPath, emptyDir, nfs, projected } = sources;
  if (persistentVolumeClaim) return linkTo("PersistentVolumeClaim", persistentVolumeClaim.claimName);
  if (configMap) return linkTo("ConfigMap", configMap.name);
  if (secret) return linkTo("Secret", secret.secretName ?? secret.name);
  if (hostPath) return `${hostPath.path} of the node`;
  if (emptyDir) return `a temporary folder${emptyDir.medium === "Memory" ? " in memory" : ""}`;
  if (nfs) return `${nfs.server}:${nfs.path} over NFS`;
  if (projected?.sources) {
    return projected.sources.flatMap((/** @type {Json} */ each, /** @type {number} */ index) => [
      index ? ", " : "",
      volumeSource(each, linkTo),
    ]);
  }
  return Object.keys(sources)[0];
}

/**
 * @param {Json} container
 * @param {Json} podSpec
 * @param {(kind: string, name: string) => Child} linkTo
 * @returns {[string, Child][]}
 */
function mounts({ volumeMounts = [], volumeDevices = [] }, { volumes = [] }, linkTo) {
  return [...volumeMounts, ...volumeDevices]
    .filter(({ name }) => !TOKEN_VOLUME.test(name))
    .map(({ name, mountPath, devicePath, subPath, subPathExpr, readOnly }) => {
      const volume = volumes.find((/** @type {Json} */ each) => each.name === name);
      // Only a StatefulSet may mount a volume that its template lacks.
      const source = volume
        ? volumeSource(volume, linkTo)
        : `a claim for each pod, from the template ${name}`;
      const part = subPath ?? subPathExpr;
      return [mountPath ?? devicePath, faint(part && `${part} in `, source, readOnly && ", read-only")];
    });
}

/** @param {Json} status a container's status, or undefined before it has one */
function stateBadge({ ready, state = {} } = {}) {
  const running = ready ? "Ready" : "Not ready";
  const words = state.waiting?.reason ?? state.terminated?.reason ?? (state.running ? running : "Waiting");
  if (words === "Completed") return badge("IDLE", words);
  return badge(ready ? "WELL" : /Err|BackOff|Kill/.test(words) ? "BAD" : "BUSY", words);
}

/** @param {string[]} words a command's words, of which those with special characters get a shell's quotes */
function commandText(words) {
  return words
    .map((word) => (/^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`))
    .join(" ");
}

/** @param {import("./object.js").Subject} subject */
export function Containers({ kind, object }) {
  const podSpec = podSpecOf(kind, object);
  if (!podSpec) return null;
  const { initContainers = [], containers = [] } = podSpec;
  const { initContainerStatuses = [], containerStatuses = [] } = object.status ?? {};
  /** @type {(kind: string, name: string) => Child} */
  const linkTo = (kind, name) => [
    `${kind === "PersistentVolumeClaim" ? "claim" : kind} `,
    link({ kind, namespace: object.metadata.namespace, name }),
  ];
  /** @param {Json} container */
  const card = (container) => {
    const { name, image, command = [], args = [], ports = [], resources = {}, restartPolicy } = container;
    const status = [...initContainerStatuses, ...containerStatuses].find((each) => each.name === name);
    const role =
      initContainers.includes(container) && (restartPolicy === "Always" ? "sidecar" : "init container");
    const notes = [role, status?.restartCount && counted(status.restartCount, "restart")].filter(Boolean);
    const words = [...command, ...args];
    /** @type {[string, Child][]} */
    const facts = [
      ["Image", image],
      [
        command.length ? "Command" : "Arguments",
        words.length > 0 && code({ tabIndex: 0 }, commandText(words)),
      ],
      ["Ports", ports.map(portText).join(", ")],
      ["Requests", amountsText(resources.requests)],
      ["Limits", amountsText(resources.limits) || faint("none")],
      ["Variables", pairList(variables(container, linkTo))],
      ["Mounts", pairList(mounts(container, podSpec, linkTo))],
    ];
    return article(
      { key: name, class: "card container" },
      div(
        { class: "head" },
        h3(null, name),
        kind.kind === "Pod" && stateBadge(status),
        span({ class: "facts grow" }, notes.join(", ")),
      ),
      dl(
        null,
        facts.map(([term, value]) => value && div({ key: term }, dt(null, term), dd(null, value))),
      ),
    );
  };
  return section(
    { "aria-label": "Containers" },
    h2(null, "Containers"),
    div({ class: "blocks" }, [...containers, ...initContainers].map(card)),
  );
}
