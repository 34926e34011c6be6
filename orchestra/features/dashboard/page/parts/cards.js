/** The cards of nodes and applications, on which each pod is a dot. */

import { useMemo } from "preact/hooks";
import { classes, tags } from "../lib/dom.js";
import { bytes, cores, counted, number } from "../lib/format.js";
import { objectHref } from "../lib/routes.js";
import { badge, icon, link } from "./bits.js";
import { trafficLine } from "./traffic.js";

const { a, article, div, h3, i, li, p, span, ul } = tags;

/** @type {Record<State, string>} */
export const POD_WORDS = {
  WELL: "ready",
  BUSY: "starting",
  BAD: "failing",
  LEAVING: "stopping",
  IDLE: "completed",
  FAILED: "failed",
};

/**
 * A card's pods. A click on one leads to its page; the keyboard finds them in the table on the card's page.
 * @param {Card} card
 */
function dots({ ref, pods = [], podCount = 0 }) {
  if (!podCount) return null;
  const counts = Object.entries(Object.groupBy(pods, (pod) => pod.state));
  const said = counts.map(([state, some]) => `${some.length} ${POD_WORDS[/** @type {State} */ (state)]}`);
  const more = podCount > pods.length && `${number(podCount - pods.length)} more`;
  /** @param {MouseEvent & { currentTarget: HTMLElement }} event */
  const onClick = ({ target, currentTarget }) => {
    const pod = pods[[...currentTarget.children].indexOf(/** @type {Element} */ (target))];
    if (pod)
      location.assign(objectHref({ kind: "Pod", namespace: pod.namespace ?? ref.namespace, name: pod.name }));
  };
  return div(
    {
      class: "dots",
      onClick,
      role: "img",
      "aria-label": `Pods: ${[...said, ...(more ? [more] : [])].join(", ")}`,
    },
    pods.map(({ namespace = ref.namespace, name, state, status = "Ready", node, outdated }) =>
      i({
        key: `${namespace}/${name}`,
        class: classes("dot", state, outdated && "outdated"),
        title: `${name}\n${status}${node ? ` on ${node}` : ""}${outdated ? ", of an earlier revision" : ""}`,
      }),
    ),
    more && span({ class: "more" }, more),
  );
}

/**
 * A bar for what is used, with a mark for what is requested.
 * @param {string} name
 * @param {(value: number) => string} format
 * @param {{ used?: number, requested?: number, whole?: number }} amounts
 */
export function meter(name, format, { used, requested, whole = 0 }) {
  /** @param {number} part */
  const share = (part) => Math.min(100, whole ? (100 * part) / whole : 0);
  const usedText = used === undefined ? "not measured" : `${format(used)} used`;
  const percent = used === undefined || !whole ? "–" : `${number(Math.round((100 * used) / whole))} %`;
  const said = `${name}: ${usedText}${requested ? `, ${format(requested)} requested` : ""}${whole ? `, of ${format(whole)}` : ""}`;
  return div(
    { class: "meter", role: "img", "aria-label": said, title: said },
    span(null, name),
    span(
      { class: classes("bar", share(used ?? 0) >= 90 && "full") },
      i({ class: "used", style: { width: `${share(used ?? 0)}%` } }),
      Boolean(requested) && i({ class: "requested", style: { left: `${share(requested ?? 0)}%` } }),
    ),
    span({ class: "share" }, percent),
  );
}

/** @param {{ card: Card, load?: Load, isBare?: boolean }} props */
export function NodeCard({ card, load, isBare }) {
  const { allocatable = {}, requested = {} } = card;
  const pods = useMemo(() => dots(card), [card]);
  /** @param {"cores" | "memoryBytes"} field */
  const amounts = (field) => ({
    used: load?.used && (load.used[field] ?? 0),
    requested: requested[field],
    whole: allocatable[field],
  });
  const { usedBytes = 0, availableBytes = 0 } = load?.disk ?? {};
  const facts = [card.addresses?.[0], cores(allocatable.cores ?? 0), bytes(allocatable.memoryBytes ?? 0)];
  const free = load?.disk && `${bytes(availableBytes)} of disk free`;
  const podCount = card.requested && `${card.podCount ?? 0} of ${counted(allocatable.pods ?? 0, "pod")}`;
  return article(
    { class: classes("card", card.state, isBare && "bare live") },
    isBare || div({ class: "head" }, h3(null, link(card.ref)), badge(card.state, card.status)),
    p({ class: "facts" }, facts.filter(Boolean).join(" · ")),
    meter("CPU", cores, amounts("cores")),
    meter("Memory", bytes, amounts("memoryBytes")),
    meter("Disk", bytes, { used: load?.disk && usedBytes, whole: usedBytes + availableBytes }),
    pods,
    p({ class: "facts last" }, [podCount, free].filter(Boolean).join(" · ")),
  );
}

/**
 * The bar and the figures for a claim's disk usage. Without a quota, a claim can use more than its size, and
 * its disk can be full before the claim is. A claim without a size, as Compose's volumes are, gets no bar.
 * @param {ClaimUsage} usage
 */
export function claimMeter({ usedBytes = 0, sizeBytes = 0, availableBytes = 0 }) {
  if (!sizeBytes) {
    return p({ class: "facts" }, `${bytes(usedBytes)} used, ${bytes(availableBytes)} free on its disk`);
  }
  // The margin keeps the rounding of a quota to whole blocks from counting as a full disk.
  const isDiskFuller = usedBytes + availableBytes < 0.99 * sizeBytes;
  const warning = isDiskFuller ? `, and its disk has only ${bytes(availableBytes)} free` : "";
  return [
    meter("Disk", bytes, { used: usedBytes, whole: sizeBytes }),
    p({ class: "facts" }, `${bytes(usedBytes)} of ${bytes(sizeBytes)} used${warning}`),
  ];
}

/** @param {string} text */
function address(text) {
  if (!/^https?:\/\//.test(text)) return li(null, text);
  // Browsers refuse the address that stands for all of a machine's.
  const href = text.replace(/\/\/(0\.0\.0\.0|\[::\]):/, "//localhost:");
  return li(null, a({ href, target: "_blank", rel: "noreferrer" }, text, icon("outside")));
}

/** @param {{ card: Card, traffic?: Traffic, isBare?: boolean }} props */
export function ApplicationCard({ card, traffic, isBare }) {
  const { ref } = card;
  const kind = card.composeService ? "Compose service" : ref.kind.replace(/^StaticPods$/, "Static pods");
  const addresses = [...(card.gatewayUrls ?? []), ...(card.addresses ?? [])];
  return useMemo(
    () =>
      article(
        { class: classes("card", card.state, isBare && "bare live") },
        div(
          { class: "head" },
          isBare || h3(null, link(ref, card.composeService)),
          badge(card.state, card.status),
        ),
        isBare || p({ class: "facts" }, `${kind} in ${ref.namespace}`),
        dots(card),
        traffic && trafficLine(traffic),
        addresses.length > 0 &&
          ul({ class: "addresses" }, addresses.slice(0, isBare ? undefined : 2).map(address)),
      ),
    // The links hold the namespace that is chosen.
    [card, traffic, objectHref(ref)],
  );
}

/** Says what the bars of a node mean. */
export function barLegend() {
  const entries = [
    li(null, i({ class: "bar sample" }, i({ class: "used" })), "used"),
    li(null, i({ class: "requested" }), "requested"),
  ];
  return ul({ class: "legend", "aria-hidden": true }, entries);
}

/** Says what the dots mean. */
export function legend() {
  /** @type {(look: string, text: string) => Child} */
  const entry = (look, text) => li(null, i({ class: `dot ${look}` }), text);
  return ul(
    { class: "legend", "aria-hidden": true },
    entry("WELL", "ready"),
    entry("WELL outdated", "old revision"),
    entry("BUSY", "starting"),
    entry("BAD", "failing"),
    entry("LEAVING", "stopping"),
    entry("IDLE", "ended"),
  );
}
