/** Helm's releases: their list, and the page of one release with its workloads, objects and revisions. */

import { h } from "preact";
import { useState } from "preact/hooks";
import { hasCode } from "../lib/api.js";
import { tags } from "../lib/dom.js";
import { bytes, number } from "../lib/format.js";
import { listRevisions, REVISIONS_MAX, readDetails, UnreadableRelease } from "../lib/helm.js";
import { groupOf } from "../lib/kinds.js";
import { lazy } from "../lib/lazy.js";
import { useOverview } from "../lib/overview.js";
import { href, route } from "../lib/routes.js";
import { useLoad } from "../lib/signals.js";
import { Age, badge, failure, group, link, loading, pager, searchField, Title } from "../parts/bits.js";
import { ApplicationCard } from "../parts/cards.js";
import { plainTable, tableSection } from "../parts/table-frame.js";

const { a, article, dd, details, div, dl, dt, h2, h3, p, pre, section, summary } = tags;

/** @typedef {import("../lib/helm.js").Revision} Revision */
/** @typedef {Pick<import("../lib/helm.js").Details, "chart" | "version" | "appVersion">} Chart */

const AGAIN_MS = 5000;
const PAGE_SIZE = 25;
const REVISIONS_SHOWN = 10;
// The objects of a longer manifest are not listed, because parsing it would freeze the page for seconds.
const MANIFEST_CHARS_MAX = 4 * 2 ** 20;
// The most cards that the overview sends.
const CARDS_MAX = 200;
const WORKLOAD = /^(apps\/(Deployment|StatefulSet|DaemonSet)|batch\/(Job|CronJob)|\/Pod)$/;

/** @param {string} status */
function statusBadge(status) {
  /** @type {State} */
  let state = /^(pending-|uninstalling)/.test(status) ? "BUSY" : "IDLE";
  if (status === "deployed") state = "WELL";
  if (status === "failed") state = "BAD";
  return badge(state, status);
}

/**
 * Returns the charts of some revisions, by the uids of their Secrets. Each Secret is fetched once, since it
 * may have 1 MiB and its chart never changes.
 * @param {Revision[]} revisions
 */
function useCharts(revisions) {
  const [charts] = useState(() => /** @type {Map<string, Chart>} */ (new Map()));
  const next = revisions.find(({ secret }) => !charts.has(secret.uid));
  // Each result draws the component again, which then asks for the next one.
  /** @param {AbortSignal} signal */
  const load = async (signal) => {
    if (!next) return;
    const { chart, version, appVersion } = await readDetails(next, signal).catch((error) => {
      if (!(error instanceof UnreadableRelease || hasCode(error, 403) || hasCode(error, 404))) throw error;
      return { chart: hasCode(error, 403) ? "not permitted" : "unreadable", version: "", appVersion: "" };
    });
    charts.set(next.secret.uid, { chart, version, appVersion });
  };
  const { error } = useLoad(load, next?.secret.uid ?? "", { everyMs: next ? AGAIN_MS : 0 });
  /** @param {Revision} revision */
  const cellsOf = ({ secret }) => {
    const { chart = "…", version, appVersion } = charts.get(secret.uid) ?? {};
    return [chart, version || "–", appVersion || "–"];
  };
  return { cellsOf, error };
}

/** @param {{ namespace: string }} props */
function Releases({ namespace }) {
  const [search, setSearch] = useState("");
  const [offset, setOffset] = useState(0);
  const { value, error } = useLoad(
    (signal) => listRevisions(namespace, "status!=superseded", signal),
    namespace,
    {
      everyMs: AGAIN_MS,
    },
  );
  // After a failed upgrade, the revision before it is not superseded either.
  const releases = [...Map.groupBy(value?.revisions ?? [], (each) => `${each.namespace}/${each.name}`)]
    .sort(([one], [other]) => (one < other ? -1 : 1))
    .flatMap(([, revisions]) => revisions.slice(0, 1))
    .filter(({ name }) => name.includes(search.trim().toLowerCase()));
  const shown = releases.slice(offset, offset + PAGE_SIZE);
  const charts = useCharts(shown);
  const rows = shown.map((release) => [
    {
      text: release.name,
      content: a({ href: href(["helm", release.namespace, release.name]) }, release.name),
    },
    release.namespace,
    statusBadge(release.status),
    ...charts.cellsOf(release),
    release.number,
    h(Age, { seconds: release.time, suffix: " ago" }),
  ]);
  const headings = ["Name", "Namespace", "Status", "Chart", "Version", "App version", "Revision", "Updated"];
  const where = namespace && ` in ${namespace}`;
  const empty = search ? `Nothing${where} matches “${search}”.` : `Helm has installed nothing${where}.`;
  /** @param {string} text */
  const find = (text) => {
    setSearch(text);
    setOffset(0);
  };
  return group(
    div(
      { class: "view-head" },
      h(Title, { text: "Helm releases" }),
      searchField("Find by name", search, find),
    ),
    failure(error ?? charts.error),
    value?.isCut &&
      p(
        { class: "notice BUSY" },
        `Only the first ${number(REVISIONS_MAX)} revisions were read. Choose a namespace.`,
      ),
    value
      ? rows.length
        ? plainTable("Helm releases", headings, rows)
        : p({ class: "empty" }, empty)
      : error
        ? null
        : loading(),
    pager(
      `${number(offset + 1)} to ${number(offset + shown.length)} of ${number(releases.length)}`,
      offset > 0 && (() => setOffset(offset - PAGE_SIZE)),
      offset + PAGE_SIZE < releases.length && (() => setOffset(offset + PAGE_SIZE)),
    ),
  );
}

const loadManifests = lazy(async () => await import("../lib/manifests.js"));

/**
 * Returns a revision's details, and the objects in its manifest unless that is too long.
 * @param {Revision} revision
 * @param {AbortSignal} signal
 */
async function readContent(revision, signal) {
  const { manifest, ...rest } = await readDetails(revision, signal);
  if (manifest.length > MANIFEST_CHARS_MAX) return { ...rest, refs: undefined };
  const { fieldOf, parse } = await loadManifests();
  const refs = parse(manifest).manifests.map((each) => ({
    group: groupOf(fieldOf(each, "apiVersion")),
    kind: fieldOf(each, "kind"),
    namespace: fieldOf(each, "metadata", "namespace") || revision.namespace,
    name: fieldOf(each, "metadata", "name"),
  }));
  return { ...rest, refs: refs.filter(({ kind, name }) => kind && name) };
}

/**
 * The live cards of a release's workloads in one namespace.
 * @param {{ namespace: string, refs: Ref[] }} props
 */
function Workloads({ namespace, refs }) {
  const { value, error } = useOverview({ namespace, "applications.limit": CARDS_MAX });
  if (!value) return failure(error);
  const isComplete = (value.applications.total ?? 0) <= CARDS_MAX && !value.summary.hidden?.includes("pods");
  return refs.map((ref) => {
    const card = [...value.cards.values()].find(
      (each) => each.ref.kind === ref.kind && each.ref.name === ref.name,
    );
    if (card) return h(ApplicationCard, { key: card.key, card });
    const isMissing = isComplete && !value.summary.hidden?.includes(`${ref.kind.toLowerCase()}s`);
    // A Job may be deleted once it has finished.
    const look = ref.kind === "Job" ? "IDLE" : "BAD";
    return article(
      { class: "card" },
      div({ class: "head" }, h3(null, link(ref)), isMissing && badge(look, "Does not exist")),
      p({ class: "facts" }, `${ref.kind} in ${namespace}`),
    );
  });
}

/** @param {{ revisions: Revision[], latest: Revision }} props */
function ReleaseSummary({ revisions, latest }) {
  const { value: content, error } = useLoad((signal) => readContent(latest, signal), latest.secret.uid, {
    version: latest.secret.resourceVersion,
  });
  const recent = revisions.slice(0, REVISIONS_SHOWN);
  const charts = useCharts(recent);
  /** @type {[string, Child][]} */
  const facts = [
    ["Status", statusBadge(latest.status)],
    ["Revision", latest.number],
    ["Chart", content && `${content.chart} ${content.version}`],
    ["App version", content?.appVersion],
    ["Updated", h(Age, { seconds: latest.time, suffix: " ago" })],
    ["Last result", content?.description],
  ];
  const { workloads = [], others = [] } = Object.groupBy(content?.refs ?? [], (ref) =>
    WORKLOAD.test(`${ref.group}/${ref.kind}`) ? "workloads" : "others",
  );
  const cards = [...Map.groupBy(workloads, (ref) => ref.namespace)].map(([namespace, refs]) =>
    h(Workloads, { key: namespace, namespace, refs }),
  );
  return div(
    { class: "stack" },
    failure(error),
    dl(
      { class: "card details" },
      facts.map(([name, value]) => Boolean(value) && div({ key: name }, dt(null, name), dd(null, value))),
    ),
    content &&
      !content.refs &&
      p(
        { class: "notice IDLE" },
        `Its objects are not listed: their manifests exceed ${bytes(MANIFEST_CHARS_MAX)}.`,
      ),
    cards.length > 0 &&
      section({ "aria-label": "Workloads" }, h2(null, "Workloads"), div({ class: "cards live" }, cards)),
    tableSection(
      "Other objects",
      ["Name", "Kind"],
      others.map((ref) => [{ text: ref.name, content: link(ref) }, ref.kind]),
    ),
    tableSection(
      "Revisions",
      ["Revision", "Status", "Chart", "Version", "App version", "Updated"],
      recent.map((each) => [
        each.number,
        statusBadge(each.status),
        ...charts.cellsOf(each),
        h(Age, { seconds: each.time, suffix: " ago" }),
      ]),
    ),
    // Some charts print passwords in their notes.
    content?.notes &&
      details({ class: "card notes" }, summary(null, "The chart's notes"), pre(null, content.notes)),
  );
}

/** @param {{ namespace: string, name: string }} props */
function Release({ namespace, name }) {
  const { value, error } = useLoad((signal) => listRevisions(namespace, `name=${name}`, signal), name, {
    everyMs: AGAIN_MS,
  });
  const [latest] = value?.revisions ?? [];
  const above = p({ class: "above" }, a({ href: href(["helm"]) }, "Helm releases"), ` in ${namespace}`);
  return group(
    div({ class: "view-head" }, div(null, above, h(Title, { text: name }))),
    failure(error),
    !value && !error && loading(),
    value && !latest && p({ class: "notice IDLE", role: "status" }, "This release does not exist."),
    value && latest && h(ReleaseSummary, { revisions: value.revisions, latest }),
  );
}

/** @returns {Child} */
export function HelmView() {
  const { parts, namespace: chosen } = route.use();
  const [, namespace, name] = parts;
  return namespace && name
    ? h(Release, { namespace, name })
    : h(Releases, { key: chosen, namespace: chosen });
}
