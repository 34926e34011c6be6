/** The requests that an application or a route has had in the last minute, as the nodes' proxies count them. */

import { call } from "../lib/api.js";
import { classes, tags } from "../lib/dom.js";
import { latency, percentage, requestRate } from "../lib/format.js";
import { useLoad } from "../lib/signals.js";

const { article, dd, div, dl, dt, p, span } = tags;

const AGAIN_MS = 5000;
// From this share of server errors on, the figure is red.
const ALARMING_SHARE = 0.01;
const ROUTE_KINDS = [
  "networking.k8s.io/Ingress",
  "gateway.networking.k8s.io/HTTPRoute",
  "gateway.networking.k8s.io/GRPCRoute",
];

/** @param {{ group?: string, kind: string }} kind */
export function isRoute({ group, kind }) {
  return ROUTE_KINDS.includes(`${group}/${kind}`);
}

/**
 * The line on an application's card.
 * @param {Traffic} traffic
 */
export function trafficLine({ requestsPerSecond, serverErrorShare = 0, p95Seconds = 0 }) {
  const title =
    "Requests through Ingresses and Gateways in the last minute, the share with a status 5xx, and the " +
    "time within which 95 % were answered";
  return p(
    { class: "facts traffic", title },
    span(null, requestRate(requestsPerSecond)),
    " · ",
    span(
      { class: classes(serverErrorShare >= ALARMING_SHARE && "alarming") },
      `${percentage(serverErrorShare)} errors`,
    ),
    " · ",
    span(null, latency(p95Seconds)),
  );
}

/**
 * The figures on a route's own page.
 * @param {{ target: Ref }} props
 */
export function RouteTrafficCard({ target }) {
  const query = { kind: target.kind, namespace: target.namespace, name: target.name };
  const { value, error } = useLoad(
    (signal) => call("insight/v1/traffic", { query, signal }),
    JSON.stringify(query),
    { everyMs: AGAIN_MS },
  );
  if (!value || error || value.isDisabled) return null;
  /** @type {Traffic | undefined} */
  const traffic = value.routes?.[0]?.traffic;
  /** @type {string[]} */
  const silent = value.silentNodes ?? [];
  const { serverErrorShare = 0, clientErrorShare = 0, medianSeconds = 0, p95Seconds = 0 } = traffic ?? {};
  /** @type {(name: string, text: string, isAlarming?: boolean) => Child} */
  const figure = (name, text, isAlarming) =>
    div(null, dt({ class: "facts" }, name), dd({ class: classes(isAlarming && "alarming") }, text));
  return article(
    { class: "card bare live traffic", "aria-label": "Traffic" },
    traffic &&
      dl(
        null,
        figure("Last minute", requestRate(traffic.requestsPerSecond)),
        figure("Server errors (5xx)", percentage(serverErrorShare), serverErrorShare >= ALARMING_SHARE),
        figure("Client errors (4xx)", percentage(clientErrorShare)),
        figure("Median latency", latency(medianSeconds)),
        figure("95th percentile", latency(p95Seconds)),
      ),
    !traffic && p({ class: "facts" }, "No requests in the last minute."),
    silent.length > 0 &&
      p({ class: "facts" }, `The requests of these nodes are not counted: ${silent.join(", ")}.`),
  );
}
