/** Follows a window of the masters' overview, which comes whole once and then as changes. */

import { ApiError, openSocket, send } from "./api.js";
import { rightsChanges, setNow } from "./signals.js";
import { readSocket, useStream } from "./streams.js";

const PATH = "insight/v1/overview";
// The masters send something every six seconds.
const SILENCE_MS = 15_000;

/**
 * @typedef {object} Overview
 * @property {Summary} summary
 * @property {Listing} nodes
 * @property {Listing} applications
 * @property {Listing} volumes
 * @property {Map<string, Card>} cards
 * @property {Map<string, Load>} loads by the keys of the nodes' cards, and "" for all nodes
 * @property {OverviewUpdate["traffic"]} [traffic] by the keys of the applications' cards
 * @property {number} now when the masters last spoke
 */

/**
 * Returns an overview with an update applied. A card that has not changed stays the same object.
 * @param {Overview | undefined} before
 * @param {OverviewUpdate} update
 * @returns {Overview}
 */
function updated(before, { cards = [], loads, ...rest }) {
  const after = { summary: {}, nodes: {}, applications: {}, volumes: {}, ...before, ...rest };
  const keys = new Set(
    [after.nodes, after.applications, after.volumes].flatMap((listing) => listing.keys ?? []),
  );
  const known = [...(before?.cards.values() ?? []), ...cards].filter((card) => keys.has(card.key));
  return {
    ...after,
    cards: new Map(known.map((card) => [card.key, card])),
    loads: loads ? new Map(loads.map((load) => [load.key ?? "", load])) : (before?.loads ?? new Map()),
  };
}

/** @param {Query} query the fields of an OverviewRequest */
export function useOverview(query) {
  /** @type {(show: (overview: Overview) => void, signal: AbortSignal) => Promise<void>} */
  const follow = async (show, signal) => {
    /** @type {Overview | undefined} */
    let overview;
    /** @param {string} data */
    const take = (data) => {
      const update = JSON.parse(data);
      if (update.error) throw new ApiError(update.error);
      setNow(update.now);
      overview = updated(overview, update);
      show(overview);
    };
    await readSocket(openSocket(PATH, { ...query, watch: true }, "json"), signal, take, SILENCE_MS);
    // A WebSocket does not say why it has failed, and a request does.
    if (!overview) await send(PATH, { signal });
    const message = overview
      ? "the connection has ended"
      : "WebSockets do not reach the master: check the proxy";
    throw new ApiError({ code: 0, message });
  };
  // The masters decide at the start of a stream what its user may see.
  return useStream(follow, JSON.stringify([query, rightsChanges.use()]), true);
}

/**
 * Returns the parameters that name an object in a request of the service Insight.
 * @param {Ref | undefined} ref
 * @param {string} field
 * @returns {Query}
 */
export function refQuery(ref, field) {
  return Object.fromEntries(Object.entries(ref ?? {}).map(([name, value]) => [`${field}.${name}`, value]));
}
