/** The cluster's sites, the members of the WireGuard mesh between them, and each path with its latency. */

import { h } from "preact";
import { useState } from "preact/hooks";
import { call } from "../lib/api.js";
import { tags } from "../lib/dom.js";
import { counted, latency, number, sentence } from "../lib/format.js";
import { useLoad } from "../lib/signals.js";
import { Age, badge, failure, group, icon, link, loading, pager, prose, Title } from "../parts/bits.js";
import { tableSection } from "../parts/table-frame.js";

const { div, p, span } = tags;

/**
 * These types are those of `orchestra/features/mesh/model/status.py`.
 * @typedef {{ member: string, kind: string, latencyMs: number, endpoint: string, relay: string,
 *   secondRelay?: string, carriesPods: boolean, problem: string }} Path
 * @typedef {{ name: string, site: string, address: string, localAddress: string, status: string,
 *   implementation: string, keySince: number, paths: Path[] }} Member
 * @typedef {{ message: string, advice: string, isFailure: boolean }} Finding
 * @typedef {{ encryption: string, cidr: string, sites: Record<string, number>, members: Member[],
 *   findings: Finding[] }} Mesh
 */

const AGAIN_MS = 5000;
const PAGE_SIZE = 50;
/** @type {Record<string, string>} */
const ENCRYPTIONS = {
  off: "No traffic between nodes is encrypted.",
  sites: "The traffic between sites is encrypted with WireGuard.",
  all: "All traffic between nodes is encrypted with WireGuard.",
};
/** @type {Record<string, [State, string]>} */
const STATUSES = {
  Ready: ["WELL", "Ready"],
  Starting: ["BUSY", "Starting"],
  Failed: ["BAD", "Failed"],
  NoAnswer: ["BUSY", "No answer"],
  NotConnected: ["BAD", "Not connected"],
  Invited: ["IDLE", "Invited"],
};
/** @type {Record<string, string>} */
const KINDS = { lan: "LAN", direct: "Direct", nat: "Through NAT" };

/**
 * Returns each pair's path once, the broken ones first. It prefers the report of an end that fails.
 * @param {Member[]} members
 */
function pathsOf(members) {
  /** @type {Map<string, Path & { from: string }>} */
  const pairs = new Map();
  for (const { name, paths } of members) {
    for (const path of paths) {
      const pair = [name, path.member].sort().join(" ");
      const known = pairs.get(pair);
      if (!known || (path.kind === "none" && known.kind !== "none")) pairs.set(pair, { ...path, from: name });
    }
  }
  const rank = (/** @type {Path} */ path) => (path.carriesPods ? Number(path.kind !== "none") : 2);
  return [...pairs.values()].sort((first, second) => rank(first) - rank(second));
}

/** @param {Path & { from: string }} path */
function pathRow({ from, member, kind, relay, secondRelay, latencyMs, endpoint, carriesPods }) {
  let shown = badge("WELL", KINDS[kind] ?? kind);
  const relays = secondRelay ? `${relay} and ${secondRelay}` : relay;
  if (kind === "relayed") shown = badge("WELL", `Relayed by ${relays}`);
  if (kind === "none") shown = badge(carriesPods ? "BAD" : "IDLE", "Down");
  const time = kind === "none" ? "–" : latencyMs < 1 ? "< 1 ms" : latency(latencyMs / 1000);
  return [`${from} ↔ ${member}`, shown, time, endpoint || "–", carriesPods ? "Yes" : "No"];
}

/** @param {Member} member */
function memberRow({ name, site, status, address, localAddress, implementation, keySince }) {
  const [state, text] = STATUSES[status] ?? ["IDLE", status];
  const title = status === "Invited" ? name : { text: name, content: link({ kind: "Node", name }) };
  const keyAge = keySince ? h(Age, { seconds: keySince }) : "–";
  return [title, site, badge(state, text), address, localAddress, implementation || "–", keyAge];
}

/** @param {Finding} finding */
function findingNotice({ message, advice, isFailure }) {
  const state = isFailure ? "BAD" : "BUSY";
  return p(
    { class: `notice ${state}` },
    icon(state),
    span(null, prose(sentence(message)), " ", prose(sentence(advice))),
  );
}

/** @param {Mesh} mesh */
function summaryOf({ encryption, cidr, sites }) {
  const sizes = Object.entries(sites).map(([site, count]) => `${site} (${counted(count, "node")})`);
  const isUnused = encryption === "sites" && !cidr && sizes.length < 2;
  return [
    sizes.length > 0 && `${sizes.length === 1 ? "One site" : "Sites"}: ${sizes.join(", ")}.`,
    isUnused ? "WireGuard starts when a node joins from another site." : ENCRYPTIONS[encryption],
  ]
    .filter(Boolean)
    .join(" ");
}

export function MeshView() {
  const [wanted, setOffset] = useState(0);
  const { value, error } = useLoad((signal) => call("insight/v1/mesh", { signal }), "", {
    everyMs: AGAIN_MS,
  });
  /** @type {Mesh | undefined} */
  const mesh = error ? undefined : value;
  const paths = pathsOf(mesh?.members ?? []);
  const offset = wanted < paths.length ? wanted : 0;
  const shown = paths.slice(offset, offset + PAGE_SIZE);
  return group(
    div({ class: "view-head" }, h(Title, { text: "Mesh" })),
    failure(error),
    !mesh && !error && loading(),
    mesh &&
      group(
        p({ class: "facts" }, summaryOf(mesh)),
        mesh.findings.map(findingNotice),
        tableSection("Paths", ["Nodes", "Path", "Latency", "Endpoint", "Carries pods"], shown.map(pathRow)),
        pager(
          `${number(offset + 1)} to ${number(offset + shown.length)} of ${number(paths.length)}`,
          offset > 0 && (() => setOffset(offset - PAGE_SIZE)),
          offset + PAGE_SIZE < paths.length && (() => setOffset(offset + PAGE_SIZE)),
        ),
        tableSection(
          "Members",
          ["Name", "Site", "Status", "Mesh address", "Own address", "WireGuard", "Key age"],
          mesh.members.map(memberRow),
        ),
      ),
  );
}
