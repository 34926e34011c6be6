/** The first tab of an object: how it stands, its facts, its pods, its containers and its events. */

import { h } from "preact";
import { call } from "../lib/api.js";
import { tags } from "../lib/dom.js";
import { bytes, cores, secondsOf } from "../lib/format.js";
import { EVENTS, groupOf, PODS, pathOf, podsOf } from "../lib/kinds.js";
import { refQuery, useOverview } from "../lib/overview.js";
import { href } from "../lib/routes.js";
import { useLoad } from "../lib/signals.js";
import { AS_TABLE, keyOf } from "../lib/streams.js";
import { useClaimUsage, useUsage } from "../lib/usage.js";
import { Age, link } from "../parts/bits.js";
import { ApplicationCard, claimMeter, NodeCard } from "../parts/cards.js";
import { liveCell, Table } from "../parts/table.js";
import { tableSection } from "../parts/table-frame.js";
import { isRoute, RouteTrafficCard } from "../parts/traffic.js";
import { Containers } from "./containers.js";
import { Values } from "./values.js";
import { Why } from "./why.js";

const { a, article, dd, div, dl, dt, h2, li, section, ul } = tags;

// These cells are told better elsewhere on the page.
const TOLD = /^(Name|Age|Created At|Node|Nominated Node|Readiness Gates|Labels|Containers|Images|Data)$/;
// It repeats the whole object, and so the values of a Secret.
const LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration";
// Helm marks each object of a release with two annotations that begin with this.
const HELM = "meta.helm.sh/release";

/** @typedef {import("./object.js").Subject} Subject */

/**
 * The card that the overview has of an application or a node.
 * @param {{ target: Ref }} props
 */
function OwnCard({ target }) {
  const isNode = target.kind === "Node";
  const { value } = useOverview(
    isNode
      ? { search: target.name, "nodes.limit": 20 }
      : { ...refQuery(target, "application"), "applications.limit": 1 },
  );
  const card = [...(value?.cards.values() ?? [])].find(({ ref }) => ref.name === target.name);
  if (!card || !(isNode || card.podCount || card.addresses)) return null;
  return isNode
    ? h(NodeCard, { card, load: value?.loads.get(card.key), isBare: true })
    : h(ApplicationCard, { card, traffic: value?.traffic?.cards?.[card.key], isBare: true });
}

/** @param {{ target: Ref }} props */
function ClaimCard({ target }) {
  const usage = useClaimUsage([keyOf(target)])?.get(keyOf(target));
  return usage ? article({ class: "card bare live" }, claimMeter(usage)) : null;
}

/**
 * @param {Child[]} entries
 * @returns {Child}
 */
function chips(entries) {
  return (
    entries.length > 0 &&
    ul(
      { class: "chips" },
      entries.map((entry) => li(null, entry)),
    )
  );
}

/** @param {Subject & { used?: Amounts }} props */
function Facts({ kind, object, may, used }) {
  const { metadata, spec } = object;
  const path = pathOf(kind, metadata.namespace, metadata.name);
  /** @param {AbortSignal} signal */
  const load = async (signal) => {
    const { columnDefinitions, rows } = await call(path, { accept: AS_TABLE, signal });
    return { columnDefinitions, cells: rows[0]?.cells ?? [], receivedMs: Date.now() };
  };
  const row = useLoad(load, path, { version: metadata.resourceVersion }).value;
  /** @type {[string, Child][]} */
  const cells = (row?.columnDefinitions ?? []).flatMap(
    (/** @type {Column} */ column, /** @type {number} */ index) => {
      const cell = String(row?.cells[index] ?? "");
      const isLeftOut = TOLD.test(column.name) || /^(|<none>|<unset>)$/.test(cell);
      return isLeftOut ? [] : [[column.name, liveCell(kind, column, cell, row)]];
    },
  );
  const owners = (metadata.ownerReferences ?? []).map(({ apiVersion, kind, name }) =>
    link({ group: groupOf(apiVersion), kind, namespace: metadata.namespace, name }, `${kind} ${name}`),
  );
  const labels = Object.entries(metadata.labels ?? {}).map(([key, value]) =>
    a({ href: href(["list", kind.group, kind.kind], { search: `${key}=${value}` }) }, `${key}=${value}`),
  );
  const notes = Object.entries(metadata.annotations ?? {}).filter(
    ([key]) => key !== LAST_APPLIED && !key.startsWith(HELM),
  );
  const { [`${HELM}-name`]: release, [`${HELM}-namespace`]: releaseNamespace } = metadata.annotations ?? {};
  const releaseHref = href(["helm", releaseNamespace, release]);
  /** @type {[string, Child][]} */
  const facts = [
    ...cells,
    ["Uses", used && `${cores(used.cores ?? 0)} of CPU, ${bytes(used.memoryBytes ?? 0)} of memory`],
    ["Node", typeof spec?.nodeName === "string" && link({ kind: "Node", name: spec.nodeName })],
    ["Created", h(Age, { seconds: secondsOf(metadata.creationTimestamp), suffix: " ago" })],
    ["Helm release", release && (may("list", "", "secrets") ? a({ href: releaseHref }, release) : release)],
    ["Belongs to", chips(owners)],
    ["Labels", chips(labels)],
    [
      "Annotations",
      chips(notes.map(([key, value]) => `${key}=${value.length > 120 ? `${value.slice(0, 120)}…` : value}`)),
    ],
  ];
  return dl(
    { class: "card details" },
    facts.map(([name, value]) => value && div({ key: name }, dt(null, name), dd(null, value))),
  );
}

/** @param {ApiObject} object */
function conditions({ status }) {
  // A custom object's status may have any form.
  const found = Array.isArray(status?.conditions)
    ? status.conditions.filter((/** @type {Json} */ each) => each?.type)
    : [];
  const rows = found.map(
    (/** @type {Json} */ { type, status, reason = "", message = "", lastTransitionTime }) => [
      String(type),
      String(status),
      h(Age, { seconds: secondsOf(lastTransitionTime) }),
      String(reason),
      String(message),
    ],
  );
  return tableSection("Conditions", ["Type", "Status", "For", "Reason", "Message"], rows);
}

/**
 * A live table of the objects that belong to another one.
 * @param {string} name
 * @param {Omit<Kind, "verbs" | "subresources">} kind
 * @param {Omit<Parameters<typeof Table>[0], "kind" | "name">} props
 */
function related(name, kind, props) {
  return section(
    null,
    h2(null, name),
    h(Table, { kind: { ...kind, verbs: [], subresources: [] }, name, ...props }),
  );
}

/** @param {Subject} subject */
export function SummaryTab(subject) {
  const { kind, target, object, may } = subject;
  const { namespace, name, uid } = object.metadata;
  const [isPod, isNode, isCronJob] = ["/Pod", "/Node", "batch/CronJob"].map(
    (each) => each === `${kind.group}/${kind.kind}`,
  );
  const isCore = (/** @type {string[]} */ ...names) => !kind.group && names.includes(kind.kind);
  const pods = may("list", "", "pods") && podsOf(kind, object);
  const withUsage = may("list", "metrics.k8s.io", "pods");
  const used = useUsage(
    namespace,
    Boolean(isPod && withUsage) && { fieldSelector: `metadata.name=${name}` },
  )?.get(keyOf(object.metadata));
  const jobs = { namespace, query: { nameContains: name }, owner: uid, empty: "It has none." };
  const events = { fieldSelector: `involvedObject.uid=${uid}` };
  return div(
    { class: "stack" },
    h(Why, subject),
    (isNode || kind.group === "apps" || kind.group === "batch") && h(OwnCard, { target }),
    isRoute(kind) && h(RouteTrafficCard, { target }),
    isCore("PersistentVolumeClaim") && h(ClaimCard, { target }),
    h(Facts, { ...subject, used }),
    isCore("ConfigMap", "Secret") && h(Values, subject),
    !isPod &&
      pods &&
      related("Pods", { ...PODS, kind: "Pod" }, { namespace, query: pods, withUsage, empty: "It has none." }),
    isCronJob &&
      may("list", "batch", "jobs") &&
      related("Jobs", { ...kind, kind: "Job", plural: "jobs" }, jobs),
    h(Containers, subject),
    conditions(object),
    may("list", "", "events") &&
      uid &&
      related(
        "Events",
        { ...EVENTS, kind: "Event" },
        { namespace: namespace ?? "default", query: events, empty: "It has had none in the last hour." },
      ),
  );
}
