/** The first view: whether all is well, and the applications, nodes and volumes as they change. */

import { h } from "preact";
import { useEffect, useState } from "preact/hooks";
import { classes, tags } from "../lib/dom.js";
import { bytes, cores, counted, number, quantity, total } from "../lib/format.js";
import { useOverview } from "../lib/overview.js";
import { href, listHref, objectHref, route } from "../lib/routes.js";
import { useSettled } from "../lib/signals.js";
import { keyOf } from "../lib/streams.js";
import { useClaimUsage } from "../lib/usage.js";
import {
  Age,
  badge,
  Command,
  group,
  icon,
  link,
  loading,
  pager,
  prose,
  searchField,
  Title,
} from "../parts/bits.js";
import {
  ApplicationCard,
  barLegend,
  claimMeter,
  legend,
  meter,
  NodeCard,
  POD_WORDS,
} from "../parts/cards.js";
import { useHealth } from "../parts/health.js";

const { a, article, button, div, h2, h3, li, p, section, span, strong, ul } = tags;

const WINDOWS = { applications: 24, nodes: 24, volumes: 12 };
const LEGENDS = { applications: legend, nodes: barLegend, volumes: undefined };
const PROBLEMS_MAX = 200;
const AT_THE_START = { applications: 0, nodes: 0, volumes: 0 };

/** @param {Problem} problem */
function problemLine({ state, text, remedy = "", subject: about, since }) {
  const subject = about?.name ? about : undefined;
  const where = subject?.namespace ? ` in ${subject.namespace}` : "";
  return li(
    { class: state },
    icon(state),
    p(
      null,
      subject && [`${subject.kind} `, strong(null, subject.name), `${where}: `],
      prose(text),
      since && [" ", span({ class: "facts" }, "First seen ", h(Age, { seconds: since, suffix: " ago." }))],
      remedy && [" ", span({ class: "remedy" }, prose(remedy))],
    ),
    subject &&
      a({ class: "button", href: objectHref(subject), "aria-label": `Why? ${subject.name}` }, "Why?"),
  );
}

/**
 * @param {number} count
 * @param {(() => void) | false} showMore
 */
function moreProblemsLine(count, showMore) {
  const hint = showMore ? "" : " Choose a namespace to narrow the list.";
  return li(
    null,
    p(null, `And ${counted(count, "more problem")}.${hint}`),
    showMore && button({ type: "button", onClick: showMore }, "Show more"),
  );
}

/**
 * @param {Child} title
 * @param {Child[]} content
 */
function tile(title, ...content) {
  return div({ class: "tile" }, h2(null, title), ...content);
}

/**
 * @param {number} part
 * @param {number} whole
 */
function readyOf(part, whole) {
  return p({ class: "figure" }, strong(null, number(part)), ` of ${number(whole)} ready`);
}

/** @param {import("../lib/overview.js").Overview} overview */
function tiles({ summary, loads }) {
  const { nodes = {}, pods = {}, masters = [], hidden = [], backupTime } = summary;
  const { used = {}, allocatable = {} } = loads.get("") ?? {};
  const others = /** @type {State[]} */ (["BAD", "BUSY", "LEAVING", "FAILED", "IDLE"]).filter(
    (state) => pods[state],
  );
  const notReady = [
    nodes.BAD && `${number(nodes.BAD)} in trouble`,
    nodes.IDLE && `${number(nodes.IDLE)} cordoned`,
  ];
  const backup = backupTime
    ? ["Last backup ", h(Age, { seconds: backupTime, suffix: " ago" })]
    : "No backup yet";
  return div(
    { class: "tiles" },
    hidden.includes("pods") ||
      tile(
        a({ href: listHref({ kind: "Pod" }) }, "Pods"),
        readyOf(pods.WELL ?? 0, (pods.WELL ?? 0) + (pods.BUSY ?? 0) + (pods.BAD ?? 0)),
        p(
          { class: "facts" },
          others.map((state) => `${number(pods[state] ?? 0)} ${POD_WORDS[state]}`).join(", ") ||
            `in ${counted(total(summary.applications), "application")}`,
        ),
      ),
    hidden.includes("nodes") ||
      group(
        tile(
          a({ href: listHref({ kind: "Node" }) }, "Nodes"),
          readyOf(total(nodes) - (nodes.BAD ?? 0), total(nodes)),
          p(
            { class: "facts" },
            notReady.filter(Boolean).join(", ") ||
              `${cores(allocatable.cores ?? 0)}, ${bytes(allocatable.memoryBytes ?? 0)}`,
          ),
        ),
        tile(
          "In use",
          meter("CPU", cores, { used: used.cores ?? 0, whole: allocatable.cores }),
          meter("Memory", bytes, { used: used.memoryBytes ?? 0, whole: allocatable.memoryBytes }),
        ),
      ),
    masters.length > 0 &&
      tile(
        "Masters",
        ul(
          { class: "masters" },
          masters.map(({ name, address, leads, state }) =>
            li(
              { title: address },
              badge(state, `${name}${leads ? " leads" : state === "BAD" ? " fails" : ""}`),
            ),
          ),
        ),
        p({ class: "facts" }, backupTime === undefined ? "No backups are scheduled" : backup),
      ),
  );
}

/** @param {VolumeCopy} copy */
function copyItem({ name, node, time, isMirror, problem }) {
  if (isMirror) return li(null, problem ? `Not redundant: ${problem}` : `Mirror on ${node}, in sync`);
  return li(
    null,
    `${name === "replica" ? "Replica" : `Snapshot ${name}`} on ${node}, `,
    h(Age, { seconds: time, suffix: " old" }),
  );
}

/**
 * @param {Card} card
 * @param {ClaimUsage | undefined} usage
 */
function volumeCard({ key, ref, state, status, size, node, copies = [] }, usage) {
  return article(
    { key, class: `card ${state}` },
    div({ class: "head" }, h3(null, link(ref)), badge(state, status)),
    p(
      { class: "facts" },
      `${size && !usage ? bytes(quantity(size)) : "Claim"} in ${ref.namespace}${node ? ` on ${node}` : ""}`,
    ),
    usage && claimMeter(usage),
    node && ul({ class: "copies" }, copies.map(copyItem), copies.length === 0 && li(null, "It has no copy")),
  );
}

/**
 * @param {Child} text
 * @param {string} command
 */
function beginning(text, command) {
  return div({ class: "empty" }, p(null, text), h(Command, { text: command }));
}

export function OverviewView() {
  const { namespace } = route.use();
  const [typed, setTyped] = useState("");
  const [offsets, setOffsets] = useState(AT_THE_START);
  const [isExpanded, setExpanded] = useState(false);
  const search = useSettled(typed, 120);
  useEffect(() => setOffsets(AT_THE_START), [search, namespace]);
  const names = /** @type {(keyof typeof WINDOWS)[]} */ (Object.keys(WINDOWS));
  const windows = names.flatMap((name) => [
    [`${name}.limit`, WINDOWS[name]],
    [`${name}.offset`, offsets[name]],
  ]);
  const limit = isExpanded ? PROBLEMS_MAX : 0;
  const stream = useOverview({ namespace, search, problems: limit, ...Object.fromEntries(windows) });
  const [overview, health] = [stream.value, useHealth(stream, namespace)];
  const claims = (overview?.volumes.keys ?? []).flatMap((key) => overview?.cards.get(key) ?? []);
  const claimUsage = useClaimUsage(claims.map((card) => keyOf(card.ref)));

  /**
   * One list of cards. Without `empty` it is left out while it has none.
   * @param {keyof typeof WINDOWS} name
   * @param {string} title
   * @param {(card: Card) => Child} draw
   * @param {Child} [empty]
   */
  const cards = (name, title, draw, empty) => {
    const { total: count = 0, keys = [] } = overview?.[name] ?? {};
    const [offset, size] = [offsets[name], WINDOWS[name]];
    const turn = (/** @type {number} */ step) => () =>
      setOffsets({ ...offsets, [name]: offset + step * size });
    if (!count && !empty) return null;
    return section(
      { "aria-label": title },
      div(
        { class: "section-head" },
        h2(null, title, span(null, number(count))),
        count > 0 && LEGENDS[name]?.(),
      ),
      count
        ? div({ class: `cards ${name}` }, keys.flatMap((key) => overview?.cards.get(key) ?? []).map(draw))
        : search
          ? p({ class: "empty" }, `No name contains “${search}”.`)
          : empty,
      pager(
        `${number(offset + 1)} to ${number(offset + keys.length)} of ${number(count)}`,
        offset > 0 && turn(-1),
        offset + size < count && turn(1),
      ),
    );
  };

  const { problems = [], moreProblems = 0, hidden = [] } = overview?.summary ?? {};
  return group(
    div({ class: "view-head" }, h(Title, { text: "Overview" }), searchField("Find by name", typed, setTyped)),
    section(
      { class: classes("verdict", health?.state), "aria-label": "Health" },
      div(
        { role: "status" },
        health && [
          icon(health.state),
          div(null, h2(null, health.title), health.detail && p(null, prose(health.detail))),
        ],
      ),
      problems.length > 0 &&
        !stream.error &&
        ul(
          null,
          problems.map(problemLine),
          moreProblems > 0 && moreProblemsLine(moreProblems, !isExpanded && (() => setExpanded(true))),
        ),
    ),
    overview
      ? div(
          { class: "live" },
          tiles(overview),
          hidden.includes("pods") ||
            cards(
              "applications",
              "Applications",
              (card) =>
                h(ApplicationCard, { key: card.key, card, traffic: overview.traffic?.cards?.[card.key] }),
              beginning(
                [
                  "Nothing runs here yet. ",
                  a({ href: href(["create"]) }, "Deploy an image"),
                  ", or start a web server:",
                ],
                "orchestra create deployment web --image=nginx --port=80",
              ),
            ),
          hidden.includes("nodes") ||
            cards(
              "nodes",
              "Nodes",
              (card) => h(NodeCard, { key: card.key, card, load: overview.loads.get(card.key) }),
              beginning(
                "No machine has joined yet. This prints the string with which one joins:",
                "orchestra token create",
              ),
            ),
          cards("volumes", "Volumes", (card) => volumeCard(card, claimUsage?.get(keyOf(card.ref)))),
        )
      : !stream.error && loading(),
  );
}
