/** Every port and host name of the cluster, from where it can be reached, and what sign-in it asks for. */

import { h } from "preact";
import { useState } from "preact/hooks";
import { call } from "../lib/api.js";
import { tags } from "../lib/dom.js";
import { number, sentence } from "../lib/format.js";
import { useLoad } from "../lib/signals.js";
import { badge, failure, group, icon, link, loading, pager, prose, Title } from "../parts/bits.js";
import { tableSection } from "../parts/table-frame.js";

const { div, p, span } = tags;

/**
 * These types are the messages Opening and ExposureResponse of `insight_v1.proto`.
 * @typedef {{ host?: string, address?: string, protocol?: string, ports?: number[], namespace?: string,
 *   object: string, ref?: Ref, reach: string, reachText: string, inheritedAt?: string[],
 *   signIn?: string }} Opening
 * @typedef {{ openings?: Opening[], trustedNetworks?: string[], notes?: string[], hidden?: string[],
 *   moreOpenings?: number }} Listing
 */

const AGAIN_MS = 10000;
const PAGE_SIZE = 100;
const PORTS_SHOWN = 8;
const WIDEST_FIRST = ["INTERNET", "FORWARDED", "PRIVATE", "CLUSTER", "MACHINE", "NOWHERE"];
const HEADINGS = ["Name or address", "Ports", "Namespace", "Served by", "Reachable from", "Sign-in"];

/** @param {Opening} opening */
function row(opening) {
  const { host, address, protocol, ports = [], namespace, object, ref, reach, reachText, signIn } = opening;
  const more = ports.length > PORTS_SHOWN ? ` and ${ports.length - PORTS_SHOWN} more` : "";
  const text = sentence(reachText).slice(0, -1) + (opening.inheritedAt?.length ? " (inherited)" : "");
  return [
    host || address || "The nodes",
    ports.length > 0 ? `${protocol} ${ports.slice(0, PORTS_SHOWN).join(", ")}${more}` : "–",
    namespace || "–",
    ref && ref.kind !== "StaticPods" ? { text: object, content: link(ref, object) } : object,
    reach === "INTERNET" && !signIn ? badge("BUSY", text) : text,
    signIn || "None",
  ];
}

/** @param {Listing} listing */
function notices({ openings = [], notes = [], hidden = [], moreOpenings }) {
  const texts = [
    ...notes,
    openings.some((each) => each.inheritedAt?.length) &&
      "What is marked as inherited is open only since an upgrade. `orchestra exposure close-inherited` closes it.",
    moreOpenings && `${number(moreOpenings)} more are not listed.`,
    hidden.length > 0 && `Left out, because you may not list them: ${hidden.join(", ")}.`,
  ];
  return texts.map((text) => !!text && p({ class: "notice BUSY" }, icon("BUSY"), span(null, prose(text))));
}

export function ExposureView() {
  const [wanted, setOffset] = useState(0);
  const { value, error } = useLoad((signal) => call("insight/v1/exposure", { signal }), "", {
    everyMs: AGAIN_MS,
  });
  /** @type {Listing | undefined} */
  const listing = error ? undefined : value;
  const rank = (/** @type {Opening} */ opening) => WIDEST_FIRST.indexOf(opening.reach);
  const openings = [...(listing?.openings ?? [])].sort((first, second) => rank(first) - rank(second));
  const offset = wanted < openings.length ? wanted : 0;
  const shown = openings.slice(offset, offset + PAGE_SIZE);
  const networks = ["the cluster", "its LANs", "its VPN", ...(listing?.trustedNetworks ?? [])].join(", ");
  return group(
    div({ class: "view-head" }, h(Title, { text: "Exposure" })),
    failure(error),
    !listing && !error && loading(),
    listing &&
      group(
        p(
          { class: "facts" },
          prose(
            `Private networks are ${networks}. Firewalls may close more, and an application may have a ` +
              "sign-in of its own. `orchestra exposure private TYPE/NAME` keeps the internet from an object.",
          ),
        ),
        notices(listing),
        tableSection("Ports and host names", HEADINGS, shown.map(row)),
        pager(
          `${number(offset + 1)} to ${number(offset + shown.length)} of ${number(openings.length)}`,
          offset > 0 && (() => setOffset(offset - PAGE_SIZE)),
          offset + PAGE_SIZE < openings.length && (() => setOffset(offset + PAGE_SIZE)),
        ),
      ),
  );
}
