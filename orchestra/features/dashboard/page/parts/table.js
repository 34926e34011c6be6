/** The live table of any kind, with the columns that the masters give it. */

import { h } from "preact";
import { useState } from "preact/hooks";
import { tags } from "../lib/dom.js";
import { advanced, bytes, cores, number, quantity, secondsOf } from "../lib/format.js";
import { pathOf, refOf } from "../lib/kinds.js";
import { useNow } from "../lib/signals.js";
import { keyOf, useList } from "../lib/streams.js";
import { useClaimUsage, useUsage } from "../lib/usage.js";
import { Age, badge, failure, group, link, loading, pager } from "./bits.js";
import { cell, TableFrame } from "./table-frame.js";

const { button, p, th, tr } = tags;

const PAGE_SIZE = 100;
/** @type {[RegExp, State][]} The first pattern that a status matches decides its look. */
const LOOKS = [
  [/^Terminating/, "LEAVING"],
  [/^(Completed?|Succeeded|Suspended|Released|Ready,SchedulingDisabled)$/, "IDLE"],
  [/^(Running|Ready|Bound|Active|Available|True)$/, "WELL"],
  [/^(Pending|ContainerCreating|PodInitializing|SchedulingGated|Init:\d)/, "BUSY"],
  [/Err|BackOff|Fail|Kill|Evict|NotReady|Unknown|Lost|Invalid|OutOf|Signal|ExitCode|^Warning$/, "BAD"],
];
/** The columns that hold an age, as KIND/COLUMN. Those of custom kinds have the type "date". */
const AGING = [
  "Event/Last Seen",
  "Event/First Seen",
  "CronJob/Last Schedule",
  "Pod/Restarts",
  "Job/Duration",
];
const collator = new Intl.Collator("en", { numeric: true });

/**
 * @typedef {object} Shown
 * @property {string} name
 * @property {(item: ApiObject) => Child} draw
 * @property {(item: ApiObject) => string | number} order its text, or a number by which it is sorted
 */

/** @param {{ text: string, receivedMs: number }} props */
function Aging({ text, receivedMs }) {
  useNow();
  return advanced(text, (Date.now() - receivedMs) / 1000);
}

/**
 * Returns the text of a cell. An age in it goes on from what the master has said.
 * @param {Kind} kind
 * @param {Column} column
 * @param {string} text
 * @param {Json} row with its `cells` and `receivedMs`
 * @returns {Child}
 */
export function liveCell({ kind }, { name, type }, text, { cells, receivedMs }) {
  const hasEnded = kind === "Job" && (cells.includes("Complete") || cells.includes("Failed"));
  const isAging = (type === "date" || AGING.includes(`${kind}/${name}`)) && !hasEnded;
  return isAging ? h(Aging, { text, receivedMs }) : text;
}

/**
 * @param {string} text
 * @param {boolean} isShort whether fewer containers are ready than the row wants
 */
function status(text, isShort) {
  const state = LOOKS.find(([pattern]) => pattern.test(text))?.[1];
  return state ? badge(state === "WELL" && isShort ? "BUSY" : state, text) : text;
}

/**
 * @param {Kind} kind
 * @param {Column[]} columns
 * @param {{ withNamespace: boolean, isWide: boolean }} options
 * @returns {Shown[]}
 */
function columnsOf(kind, columns, { withNamespace, isWide }) {
  const isVolume = !kind.group && kind.kind.startsWith("PersistentVolume");
  const ready = columns.findIndex((column) => column.name === "Ready");
  /** @param {ApiObject} item */
  const isShort = (item) => /^(\d+)\/(?!\1$)/.test(item.cells[ready] ?? "");
  /** @param {ApiObject} item */
  const created = (item) => secondsOf(item.metadata.creationTimestamp);
  /** @type {Shown[]} */
  const shown = [];
  columns.forEach((column, index) => {
    const { name: given, priority } = column;
    // Some kinds have a timestamp in the place of the age.
    const name = given === "Created At" ? "Age" : given;
    const isEventsName = name === "Name" && kind.kind === "Event";
    // Few clusters use the last of these, and its heading is wider than any other.
    const isExtra = (priority > 0 && (isEventsName || name !== "Node")) || name === "VolumeAttributesClass";
    if (isExtra && !isWide) return;
    /** @param {ApiObject} item */
    const text = (item) => String(item.cells[index] ?? "").replace(/^<(none|unset)>$/, "–");
    /** @type {Record<string, (item: ApiObject) => Child>} */
    const special = {
      Name: (item) => link(refOf(kind, item.metadata)),
      Reason: (item) => (kind.kind === "Event" ? link(refOf(kind, item.metadata), text(item)) : text(item)),
      Node: (item) => (text(item) === "–" ? "–" : link({ kind: "Node", name: text(item) })),
      Ready: (item) => (isShort(item) && kind.kind !== "Pod" ? badge("BUSY", text(item)) : text(item)),
      Status: (item) => status(text(item), isShort(item)),
      Type: (item) => (text(item) === "Warning" ? status("Warning", false) : text(item)),
      Capacity: (item) => (isVolume && quantity(text(item)) ? bytes(quantity(text(item))) : text(item)),
      Age: (item) => h(Age, { seconds: created(item) }),
    };
    /** @type {Shown["draw"]} */
    const draw =
      (Object.hasOwn(special, name) && special[name]) || ((item) => liveCell(kind, column, text(item), item));
    /** @type {Record<string, Shown["order"]>} */
    const orders = { Age: (item) => -created(item), "Last Seen": (item) => -item.metadata.resourceVersion };
    shown.push({ name, draw, order: (Object.hasOwn(orders, name) && orders[name]) || text });
  });
  /** @param {ApiObject} item */
  const namespace = (item) => item.metadata.namespace ?? "";
  if (withNamespace) shown.splice(1, 0, { name: "Namespace", draw: namespace, order: namespace });
  return shown;
}

/**
 * The columns for what pods use. The largest come first when one sorts by them.
 * @param {Map<string, Amounts> | undefined} usage
 * @returns {Shown[]}
 */
function usageColumns(usage) {
  /** @type {(name: string, field: keyof Amounts, format: (value: number) => string) => Shown} */
  const column = (name, field, format) => {
    const order = (/** @type {ApiObject} */ item) => -(usage?.get(keyOf(item.metadata))?.[field] ?? -1);
    return { name, order, draw: (item) => (order(item) > 0 ? "–" : format(Math.abs(order(item)))) };
  };
  return [column("CPU", "cores", cores), column("Memory", "memoryBytes", bytes)];
}

/**
 * The column for the disk space that claims use.
 * @param {Map<string, ClaimUsage> | undefined} usage
 * @returns {Shown}
 */
function diskColumn(usage) {
  /** @param {ApiObject} item */
  const used = (item) => {
    const measured = usage?.get(keyOf(item.metadata));
    return measured ? (measured.usedBytes ?? 0) : -1;
  };
  return {
    name: "Used",
    order: (item) => -used(item),
    draw: (item) => (used(item) < 0 ? "–" : bytes(used(item))),
  };
}

/**
 * Give it a new key with each new query, so that it begins at the first page.
 * @param {object} props
 * @param {Kind} props.kind
 * @param {string} [props.namespace]
 * @param {Query} props.query
 * @param {string} props.name
 * @param {string} props.empty what it says while it has no row
 * @param {boolean} [props.isWide] whether it has all columns
 * @param {boolean} [props.withUsage] whether its pods are measured, if they fit on one page
 * @param {string} [props.owner] the uid of the object that owns all its rows
 */
export function Table({ kind, namespace, query, name, empty, isWide = false, withUsage, owner }) {
  const [starts, setStarts] = useState(/** @type {string[]} */ ([]));
  const [sorting, setSorting] = useState({ name: kind.kind === "Event" ? "Last Seen" : "", sign: 1 });
  const options = { limit: PAGE_SIZE, asTable: true, keepsValue: true };
  const { value: page, error } = useList(
    pathOf(kind, namespace),
    { ...query, keyAfter: starts.at(-1) },
    options,
  );
  const isMeasured = Boolean(withUsage && page && !page.lastKey && !starts.length);
  const usage = useUsage(namespace, isMeasured && query);
  const hasClaims = !kind.group && kind.kind === "PersistentVolumeClaim";
  const claimUsage = useClaimUsage(hasClaims && page ? page.items.map((item) => keyOf(item.metadata)) : []);
  if (!page) return failure(error) ?? loading();
  const rows = page.items.filter(
    ({ metadata }) => !owner || metadata.ownerReferences?.some(({ uid }) => uid === owner),
  );
  if (!rows.length && !page.lastKey && !starts.length) return p({ class: "empty" }, empty);

  const columns = columnsOf(kind, page.columns, { withNamespace: kind.isNamespaced && !namespace, isWide });
  if (isMeasured) columns.push(...usageColumns(usage));
  if (hasClaims) {
    columns.splice(columns.findIndex((column) => column.name === "Capacity") + 1, 0, diskColumn(claimUsage));
  }
  const { order } = columns.find((column) => column.name === sorting.name) ?? {};
  const items = rows.toSorted((one, other) => {
    const [first = 0, second = 0] = [order?.(one), order?.(other)];
    const isNumeric = typeof first === "number" && typeof second === "number";
    return sorting.sign * (isNumeric ? first - second : collator.compare(String(first), String(second)));
  });
  /** @param {Shown} column */
  const heading = ({ name }) => {
    const sign = name === sorting.name ? sorting.sign : 0;
    const onClick = () => setSorting({ name, sign: -sign || 1 });
    const direction = sign ? (sign > 0 ? "ascending" : "descending") : undefined;
    return th({ scope: "col", "aria-sort": direction }, button({ type: "button", onClick }, name));
  };
  /** @param {ApiObject} item */
  const row = (item) =>
    tr(
      { key: item.metadata.uid ?? item.metadata.name },
      columns.map(({ name, draw, order }) => {
        const text = order(item);
        return cell(name, typeof text === "string" ? text : "", draw(item));
      }),
    );
  const more = page.remaining ? `, and about ${number(page.remaining)} more` : "";
  return group(
    h(TableFrame, { name, headings: columns.map(heading), rows: items.map(row) }),
    pager(
      `Page ${starts.length + 1}${more}. Sorting stays within the page.`,
      starts.length > 0 && (() => setStarts(starts.slice(0, -1))),
      Boolean(page.lastKey) && (() => setStarts([...starts, page.lastKey])),
    ),
  );
}
