/** Each volume and folder with its use and its last good backup, and the restore of one of them. */

import { h } from "preact";
import { useState } from "preact/hooks";
import { call, hasCode } from "../lib/api.js";
import { tags } from "../lib/dom.js";
import { bytes, number, sentence } from "../lib/format.js";
import { useRights } from "../lib/rights.js";
import { route } from "../lib/routes.js";
import { useLoad } from "../lib/signals.js";
import { useClaimUsage } from "../lib/usage.js";
import {
  Age,
  action,
  badge,
  failure,
  group,
  icon,
  link,
  loading,
  pager,
  prose,
  Title,
} from "../parts/bits.js";
import { Dialog } from "../parts/dialog.js";
import { plainTable } from "../parts/table-frame.js";

const { div, h2, label, option, p, progress, section, select, span } = tags;

/**
 * These types are those of `ledger_v1.proto` and `recovery_v1.proto`, whose JSON has large numbers as texts.
 * @typedef {{ namespace: string, name: string, title: string, type: string, node?: string, state: string,
 *   reason?: string, goodTime?: string, goodSize?: string }} Source
 * @typedef {{ text: string, remedy: string, isWarning?: boolean }} Problem
 * @typedef {{ taken: string, size?: string, state: string, isChosen?: boolean }} Version
 * @typedef {{ id: string, request: Json, lines?: { text: string }[], hasEnded?: boolean, hasFailed?: boolean,
 *   step?: { text?: string, doneBytes?: string, totalBytes?: string } }} Run
 */

const AGAIN_MS = 5000;
const RUN_AGAIN_MS = 1000;
const PAGE_SIZE = 40;
/** @type {Record<string, State>} */
const STATES = {
  Saved: "WELL",
  Saving: "BUSY",
  Pending: "BUSY",
  Unfinished: "BUSY",
  LeftOut: "IDLE",
  Gone: "IDLE",
};

/** @param {Problem} problem */
function problemNotice({ text, remedy, isWarning }) {
  const state = isWarning ? "BUSY" : "BAD";
  return p({ class: `notice ${state}` }, icon(state), span(null, prose(text), " ", prose(remedy)));
}

/** @param {Version} version */
function describe({ taken, size, state, isChosen }) {
  const remark = isChosen ? "the last good backup" : state !== "Good" && state.toLowerCase();
  const when = new Date(Number(taken) * 1000).toLocaleString();
  return [when, bytes(Number(size ?? 0)), remark].filter(Boolean).join(", ");
}

/** @param {{ source: Source, onStart: (run: Run) => void, onClose: () => void }} props */
function RestoreDialog({ source, onStart, onClose }) {
  const { namespace, title } = source;
  const name = `volume/${source.name}`;
  const { value, error } = useLoad(
    (signal) => call("backups/v1/list", { query: { name, namespace }, signal }),
    `${namespace}/${name}`,
  );
  /** @type {Version[]} */
  const versions = [...(value?.sources?.[0]?.versions ?? [])].reverse();
  const [picked, setPicked] = useState("");
  const at = picked || versions.find((each) => each.isChosen)?.taken;
  const start = async () => {
    const query = { "selection.name": name, "selection.namespace": namespace, "selection.at": at };
    onStart(await call("backups/v1/restore", { method: "POST", query }));
  };
  return h(
    Dialog,
    {
      title: `Restore ${title} in ${namespace}`,
      verb: "Restore",
      confirm: at ? start : false,
      isDangerous: true,
      onClose,
    },
    at
      ? [
          label(
            { class: "field" },
            "Backup",
            select(
              { value: at, onChange: (event) => setPicked(event.currentTarget.value) },
              versions.map((each) => option({ value: each.taken }, describe(each))),
            ),
          ),
          p(
            null,
            "Its pods restart on the data of that time. The present data is set aside, and not deleted.",
          ),
        ]
      : (failure(error) ?? loading()),
  );
}

/**
 * Shows a restore that is running, or has ended while this view was open.
 * @param {{ started: string }} props the ID of the restore that this view has started, or ""
 */
function RestoreProgress({ started }) {
  const [watched, setWatched] = useState("");
  const [ended, setEnded] = useState("");
  const id = started || watched;
  /** @param {AbortSignal} signal */
  const load = (signal) =>
    call("backups/v1/run", { query: { id }, signal }).catch((error) => {
      if (!hasCode(error, 404)) throw error;
      if (id) throw new Error("the leading master has changed, which ends a restore: start it again");
    });
  let everyMs = id ? RUN_AGAIN_MS : AGAIN_MS;
  if (id && id === ended) everyMs = 0;
  const { value, error } = useLoad(load, id, { everyMs });
  /** @type {Run | undefined} */
  const run = value;
  if (run && !run.hasEnded && !id) setWatched(run.id);
  if (!id) return null;
  if (run?.hasEnded && id !== ended) setEnded(id);
  const { text = "starting", doneBytes = 0, totalBytes = 0 } = run?.step ?? {};
  const amount = Number(totalBytes) ? { value: Number(doneBytes), max: Number(totalBytes) } : undefined;
  const cancel = () => call("backups/v1/cancel", { method: "POST", query: { id } });
  let state = badge(
    "BUSY",
    sentence(amount ? `${text}: ${bytes(amount.value)} of ${bytes(amount.max)}` : text),
  );
  if (run?.hasEnded)
    state = run.hasFailed ? badge("BAD", "The restore has failed.") : badge("WELL", "Restored.");
  const isRunning = run && !run.hasEnded && !error;
  return section(
    { class: "restore", "aria-label": "Restore" },
    h2(null, "Restore"),
    failure(error) ?? p({ role: "status" }, state),
    isRunning &&
      div({ class: "buttons" }, progress({ "aria-label": "Progress", ...amount }), action("Stop", cancel)),
    run?.lines?.map((line) => p({ class: "facts" }, prose(line.text))),
  );
}

/**
 * @param {Source} source
 * @param {ClaimUsage | undefined} usage
 * @param {(() => void) | false} restore
 */
function sourceRow(
  { namespace, name, title, type, node, state, reason, goodTime, goodSize },
  usage,
  restore,
) {
  const isClaim = type === "volume" && state !== "Gone";
  const { usedBytes = 0, sizeBytes = 0 } = usage ?? {};
  // Only provisioned volumes are measured all the time.
  let use = goodTime ? `${bytes(Number(goodSize ?? 0))} when saved` : "–";
  if (usage) use = sizeBytes ? `${bytes(usedBytes)} of ${bytes(sizeBytes)}` : bytes(usedBytes);
  const words = state === "LeftOut" ? "Left out" : state;
  return [
    {
      text: title,
      content: isClaim ? link({ kind: "PersistentVolumeClaim", namespace, name }, title) : title,
    },
    namespace,
    node ?? "–",
    use,
    goodTime ? h(Age, { seconds: Number(goodTime), suffix: " ago" }) : "None",
    {
      text: reason ?? "",
      content: span(null, badge(STATES[state] ?? "BAD", words), reason && [" ", prose(reason)]),
    },
    restore && type !== "dump" ? action("Restore", restore) : "",
  ];
}

export function BackupsView() {
  const { namespace } = route.use();
  const [wanted, setOffset] = useState(0);
  const [asked, setAsked] = useState(/** @type {Source | undefined} */ (undefined));
  const [started, setStarted] = useState("");
  const { value: report, error } = useLoad(
    (signal) => call("backups/v1/report", { query: { with_sources: "true" }, signal }),
    "",
    { everyMs: AGAIN_MS },
  );
  const mayRestore = useRights("")("*", "*", "*") && Boolean(report?.destination);
  /** @type {Source[]} */
  const sources = (report?.sources ?? []).filter(
    (/** @type {Source} */ each) => !namespace || each.namespace === namespace,
  );
  const offset = wanted < sources.length ? wanted : 0;
  const shown = sources.slice(offset, offset + PAGE_SIZE);
  const keyOf = (/** @type {Source} */ each) => `${each.namespace}/${each.name}`;
  const usage = useClaimUsage(shown.filter((each) => each.type === "volume" && each.namespace).map(keyOf));
  const rows = shown.map((each) =>
    sourceRow(each, usage?.get(keyOf(each)), mayRestore && (() => setAsked(each))),
  );
  const summary = report?.destination
    ? `Backups go to ${report.destination}.`
    : "Backups are off. `orchestra backup enable` turns them on.";
  return group(
    div({ class: "view-head" }, h(Title, { text: "Backups" })),
    failure(error),
    !report && !error && loading(),
    report &&
      group(
        p({ class: "facts" }, prose(summary)),
        report.problems?.map(problemNotice),
        mayRestore && h(RestoreProgress, { started }),
        rows.length > 0
          ? plainTable(
              "Data",
              ["Name", "Namespace", "Node", "Use", "Last good backup", "State", "Action"],
              rows,
            )
          : p({ class: "empty" }, "No persistent data."),
        pager(
          `${number(offset + 1)} to ${number(offset + shown.length)} of ${number(sources.length)}`,
          offset > 0 && (() => setOffset(offset - PAGE_SIZE)),
          offset + PAGE_SIZE < sources.length && (() => setOffset(offset + PAGE_SIZE)),
        ),
      ),
    asked &&
      h(RestoreDialog, {
        source: asked,
        onStart: (run) => setStarted(run.id),
        onClose: () => setAsked(undefined),
      }),
  );
}
