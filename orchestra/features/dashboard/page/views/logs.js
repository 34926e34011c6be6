/** The logs of an object's pods together, live and with a search. */

import { h } from "preact";
import { useEffect, useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { hasCode } from "../lib/api.js";
import { classes, tags } from "../lib/dom.js";
import { counted, number, secondsOf, timeOfDay } from "../lib/format.js";
import { PODS, pathOf, podsOf } from "../lib/kinds.js";
import { followLog, Lines } from "../lib/logs.js";
import { useList } from "../lib/streams.js";
import { action, checkbox, failure, group, searchField } from "../parts/bits.js";

const { div, mark, option, p, select, span, time } = tags;

const PODS_MAX = 20;
const STREAMS_MAX = 40;
const SHOWN_MAX = 1000;
const COLOURS = 6;

/** @typedef {import("../lib/logs.js").Source} Source */
/** @typedef {import("../lib/logs.js").Line} Line */

/**
 * Returns the runs of containers that have a log, each by a key that stays the same for the run.
 * @param {ApiObject[]} pods
 * @param {boolean} isPrevious whether to take the run before each container's present one
 * @returns {[string, Source][]}
 */
function runsOf(pods, isPrevious) {
  return pods.flatMap(({ metadata, status = {} }) =>
    [...(status.initContainerStatuses ?? []), ...(status.containerStatuses ?? [])].flatMap((container) => {
      const hasLog = isPrevious
        ? container.lastState?.terminated
        : !container.state?.waiting || container.restartCount || container.lastState?.terminated;
      const source = {
        namespace: metadata.namespace,
        pod: metadata.name,
        container: container.name,
        isPrevious,
      };
      return hasLog ? [[`${metadata.uid}/${container.name}/${container.restartCount}`, source]] : [];
    }),
  );
}

/**
 * Follows the runs, and returns their lines. Those of a run that has gone stay.
 * @param {[string, Source][]} runs
 */
function useLines(runs) {
  const [, redraw] = useState({});
  const [error, setError] = useState(/** @type {Error | undefined} */ (undefined));
  const [lines] = useState(() => new Lines(() => redraw({})));
  const [followed] = useState(/** @type {Map<string, AbortController>} */ (new Map()));
  useEffect(() => {
    const wanted = new Map(runs);
    for (const [key, source] of wanted) {
      if (followed.has(key)) continue;
      const stop = new AbortController();
      followed.set(key, stop);
      followLog(source, lines, stop.signal).catch(
        (failed) => stop.signal.aborted || hasCode(failed, 404) || setError(failed),
      );
    }
    for (const [key, stop] of followed) {
      if (wanted.has(key)) continue;
      followed.delete(key);
      // The last words of a run are often the ones that matter, and may still be on their way.
      setTimeout(() => stop.abort(), 2000);
    }
  }, [runs.map(([key]) => key).join()]);
  useEffect(() => () => followed.forEach((stop) => void stop.abort()), []);
  return { lines: lines.all, error };
}

/**
 * Returns a text with each occurrence of a search marked.
 * @param {string} text
 * @param {RegExp | undefined} pattern it has one group, around all of it
 */
function marked(text, pattern) {
  return pattern ? text.split(pattern).map((part, index) => (index % 2 ? mark(null, part) : part)) : text;
}

/** @param {{ line: Line, from: string, pattern?: RegExp }} props */
function LogLine({ line, from, pattern }) {
  return useMemo(() => {
    const colour =
      [...line.source.pod].reduce((sum, letter) => (sum * 31 + letter.charCodeAt(0)) % 9973, 0) % COLOURS;
    return div(
      { class: "line" },
      time({ dateTime: line.time, title: line.time }, timeOfDay(secondsOf(line.time))),
      from &&
        span({ class: `from colour-${colour}`, title: `${line.source.pod}/${line.source.container}` }, from),
      span({ class: "said" }, marked(line.text, pattern)),
    );
  }, [from, pattern]);
}

/**
 * @param {Line[]} lines
 * @param {string} name
 */
function download(lines, name) {
  const text = lines.map(({ time, source, text }) => `${time} ${source.pod}/${source.container} ${text}\n`);
  const href = URL.createObjectURL(new Blob(text, { type: "text/plain" }));
  Object.assign(document.createElement("a"), { href, download: `${name}.log` }).click();
  URL.revokeObjectURL(href);
}

/** @param {{ runs: [string, Source][], name: string, search: string, wraps: boolean, note: string }} props */
function Log({ runs, name, search, wraps, note }) {
  const { lines, error } = useLines(runs);
  const box = useRef(/** @type {HTMLDivElement | null} */ (null));
  // While the reader has scrolled up, these lines stand still.
  const [held, setHeld] = useState(/** @type {Line[] | undefined} */ (undefined));
  const pattern = useMemo(
    () => (search ? new RegExp(`(${search.replace(/[^\w\s]/g, "\\$&")})`, "i") : undefined),
    [search],
  );
  const matching = (held ?? lines).filter((line) => !pattern || pattern.test(line.text));
  const shown = matching.slice(-SHOWN_MAX);
  useLayoutEffect(() => {
    if (!held) box.current?.scrollTo({ top: box.current.scrollHeight });
  });
  /** @param {{ currentTarget: HTMLDivElement }} event */
  const onScroll = ({ currentTarget: { scrollHeight, scrollTop, clientHeight } }) =>
    setHeld(scrollHeight - scrollTop - clientHeight < 30 ? undefined : (held ?? lines));
  const hasContainers = new Set(runs.map(([, source]) => source.container)).size > 1;
  /** @param {Source} source */
  const from = ({ pod, container }) =>
    [pod !== name && pod.slice(pod.lastIndexOf("-") + 1), hasContainers && container]
      .filter(Boolean)
      .join("/");
  const count = pattern
    ? `${number(matching.length)} of ${counted((held ?? lines).length, "line")} match`
    : counted(lines.length, "line");
  const nothing =
    pattern && lines.length
      ? "No line matches."
      : runs.length
        ? "Nothing has been printed yet."
        : "No container has such a log.";
  return group(
    failure(error),
    div(
      {
        ref: box,
        class: classes("log", wraps && "wraps"),
        role: "log",
        "aria-label": "Log",
        "aria-live": "off",
        tabIndex: 0,
        onScroll,
      },
      shown.map((line) => h(LogLine, { key: line.id, line, from: from(line.source), pattern })),
      !shown.length && p({ class: "empty" }, nothing),
    ),
    div(
      { class: "toolbar below" },
      p(
        { class: "facts grow" },
        `${count}${matching.length > SHOWN_MAX ? `; the last ${number(SHOWN_MAX)} are shown` : ""}. ${note}`,
      ),
      held && action("Follow again", () => setHeld(undefined)),
      action("Download", lines.length > 0 && (() => download(matching, name))),
    ),
  );
}

/** @param {import("./object.js").Subject} subject */
export function LogsTab({ kind, target, object }) {
  const { value: page, error } = useList(pathOf(PODS, target.namespace), podsOf(kind, object) ?? {}, {
    limit: PODS_MAX,
  });
  const [search, setSearch] = useState("");
  const [container, setContainer] = useState("");
  const [isPrevious, setPrevious] = useState(false);
  const [wraps, setWraps] = useState(true);
  const all = runsOf(page?.items ?? [], isPrevious);
  const names = [...new Set([...all.map(([, source]) => source.container), container].filter(Boolean))];
  const runs = all.filter(([, source]) => !container || source.container === container);
  const note =
    page?.lastKey || runs.length > STREAMS_MAX
      ? `Only the first ${PODS_MAX} pods and ${STREAMS_MAX} containers are followed.`
      : "";
  return group(
    div(
      { class: "toolbar" },
      searchField("Search the lines", search, setSearch),
      names.length > 1 &&
        select(
          {
            "aria-label": "Container",
            value: container,
            onChange: (event) => setContainer(event.currentTarget.value),
          },
          option({ value: "" }, "All containers"),
          names.map((name) => option({ value: name }, name)),
        ),
      checkbox("Before the last restart", isPrevious, setPrevious),
      checkbox("Wrap", wraps, setWraps),
    ),
    page
      ? h(Log, {
          key: `${container}/${isPrevious}`,
          runs: runs.slice(0, STREAMS_MAX),
          name: target.name,
          search,
          wraps,
          note,
        })
      : failure(error),
  );
}
