/** Looks back: what was used, beside what happened and who changed what. */

import { h } from "preact";
import { useState } from "preact/hooks";
import { call } from "../lib/api.js";
import { classes, tags } from "../lib/dom.js";
import { bytes, cores, number, timeOfDay } from "../lib/format.js";
import { refQuery } from "../lib/overview.js";
import { route, withQuery } from "../lib/routes.js";
import { now, useLoad } from "../lib/signals.js";
import { action, checkbox, failure, group, link, loading, searchField, Title } from "../parts/bits.js";
import { Plot } from "../parts/plot.js";
import { plainTable } from "../parts/table-frame.js";

const { a, button, code, div, form, h2, i, input, label, li, ol, p, section, strong, time, ul } = tags;

const SPANS = { "15 min": 900, "1 h": 3600, "6 h": 6 * 3600, "24 h": 24 * 3600 };
const AGAIN_MS = 10_000;
const MARKS_AT_ONCE = 50;
const GAPS_NAMED = 3;
const MEASURED = /^(|Pod|Node|Namespace|Deployment|StatefulSet|DaemonSet|Job|CronJob|ReplicationController)$/;

/**
 * @param {number} since
 * @param {number} until
 */
function zoom(since, until) {
  const margin = Math.max(0, 60 - (until - since)) / 2;
  location.assign(
    withQuery({ since: Math.floor(since - margin), until: Math.ceil(until + margin), last: undefined }),
  );
}

/** @param {SubmitEvent & { currentTarget: HTMLFormElement }} event */
function lookAround(event) {
  event.preventDefault();
  const [hours = 0, minutes = 0] = String(new FormData(event.currentTarget).get("time"))
    .split(":")
    .map(Number);
  const then = new Date(now() * 1000);
  then.setHours(hours, minutes, 0, 0);
  if (then.getTime() / 1000 > now()) then.setDate(then.getDate() - 1);
  zoom(then.getTime() / 1000 - 1800, then.getTime() / 1000 + 1800);
}

/**
 * @param {Past} past
 * @param {[number, number]} span
 */
function plots({ samples = {}, marks = [], gaps = [] }, span) {
  const { times = [], memoryBytes = [], restarts = [] } = samples;
  const network = [
    { name: "in", values: samples.receivedBytesPerSecond ?? [] },
    { name: "out", values: samples.sentBytesPerSecond ?? [] },
  ];
  const shared = { times, span, marks, gaps, onZoom: zoom };
  /** @param {number[]} values */
  const one = (values) => [{ name: "", values }];
  return div(
    { class: "plots" },
    h(Plot, { ...shared, title: "CPU", series: one(samples.cores ?? []), format: cores, least: 0.01 }),
    h(Plot, {
      ...shared,
      title: "Memory",
      series: one(memoryBytes),
      format: bytes,
      least: 2 ** 20,
      sort: "bytes",
    }),
    h(Plot, {
      ...shared,
      title: "Network",
      series: network,
      format: (value) => `${bytes(value)}/s`,
      least: 1024,
      sort: "bytes",
    }),
    h(Plot, { ...shared, title: "Restarts", series: one(restarts), format: number, least: 2, sort: "count" }),
  );
}

/**
 * Joins neighbours that tell the same of several pods of one application.
 * @param {Mark[]} marks
 */
function joined(marks) {
  /** @type {(Mark & { others: number })[]} */
  const all = [];
  /** @param {Mark} mark */
  const likeness = ({ type, reason, application, subject, user }) =>
    JSON.stringify([type, reason, application, subject?.kind, user]);
  for (const mark of marks) {
    const last = all.at(-1);
    const isAlike =
      last &&
      mark.application &&
      !mark.fields &&
      last.time - mark.time < 60 &&
      likeness(last) === likeness(mark);
    if (isAlike && mark.subject?.name !== last.subject?.name) last.others++;
    else all.push({ ...mark, others: 0 });
  }
  return all;
}

/** @param {Mark & { others: number }} mark */
function markItem(mark) {
  const { id, time: seconds, type, subject, warning, reason = "", count = 1, user, fields = [] } = mark;
  const about = subject && [
    `${subject.kind} `,
    link(subject),
    mark.others > 0 && ` and ${mark.others} like it`,
  ];
  // Events repeat the name of their pod, with its uid.
  const text = mark.text?.replace(/ in pod \S+\([\da-f-]{36}\)/, "");
  const date = new Date(seconds * 1000);
  const isToday = date.toDateString() === new Date(now() * 1000).toDateString();
  const day = isToday ? "" : `${date.toLocaleDateString("en", { weekday: "short" })} `;
  return li(
    { key: id, class: classes(type, warning && "warning") },
    time({ dateTime: date.toISOString(), title: date.toLocaleString() }, day, timeOfDay(seconds)),
    i({ class: "key" }),
    div(
      null,
      type === "CHANGE"
        ? p(null, strong(null, user), ` ${reason.toLowerCase()} `, about, text && `. ${text}`)
        : p(
            null,
            about,
            about && ": ",
            type === "EVENT" && strong(null, `${warning ? "Warning " : ""}${reason} `),
            text,
            count > 1 && ` (${number(count)} times)`,
          ),
      fields.length > 0 &&
        ul(
          null,
          fields.map((field) => li(null, code(null, field))),
        ),
    ),
  );
}

/** @param {{ past: Past }} props */
function Timeline({ past: { marks = [], moreMarks } }) {
  const [search, setSearch] = useState("");
  const [withRoutine, setWithRoutine] = useState(false);
  const [count, setCount] = useState(MARKS_AT_ONCE);
  const matching = marks.filter(
    ({ type, warning, subject, reason, text, user, fields }) =>
      (withRoutine || type !== "EVENT" || warning) &&
      [subject?.kind, subject?.name, reason, text, user, fields]
        .join(" ")
        .toLowerCase()
        .includes(search.toLowerCase()),
  );
  const shown = joined(matching);
  return section(
    { class: "timeline", "aria-label": "What happened" },
    div(
      { class: "section-head" },
      h2({ class: "grow" }, "What happened"),
      checkbox("Normal events", withRoutine, setWithRoutine),
      searchField("Filter", search, setSearch),
    ),
    shown.length
      ? ol({ class: "card" }, shown.slice(0, count).map(markItem))
      : p({ class: "empty" }, "Nothing of note."),
    shown.length > count
      ? action("Show earlier ones", () => setCount(count + 2 * MARKS_AT_ONCE))
      : moreMarks &&
          p({ class: "facts" }, `${number(moreMarks)} more are left out. A shorter time shows them.`),
  );
}

/** @param {NonNullable<Past["busiest"]>} workloads */
function busiest(workloads) {
  const rows = workloads.map(({ ref, cores: used = 0, memoryBytes = 0, restarts = 0 }) => [
    { text: ref.name, content: link(ref) },
    cores(used),
    bytes(memoryBytes),
    restarts,
  ]);
  return section(
    null,
    div({ class: "section-head" }, h2(null, "Busiest")),
    plainTable("Busiest workloads", ["Workload", "Mean CPU", "Memory", "Restarts"], rows),
  );
}

/** @param {number} seconds */
function dateAndTime(seconds) {
  return new Date(seconds * 1000).toLocaleString("en-GB");
}

/** @param {Gap[]} gaps */
function gapsNote(gaps) {
  const periods = gaps
    .slice(-GAPS_NAMED)
    .map(({ since, until }) => `from ${dateAndTime(since)} to ${dateAndTime(until)}`);
  if (gaps.length > GAPS_NAMED) periods.push(`${gaps.length - GAPS_NAMED} earlier`);
  return p({ class: "facts" }, `Restarts of the masters have left gaps: ${periods.join("; ")}.`);
}

/** @param {{ target?: Ref }} props */
export function HistoryTab({ target }) {
  const { query } = route.use();
  const [since, until, last] = ["since", "until", "last"].map((name) => Number(query.get(name)) || 0);
  const length = until ? 0 : last || 3600;
  const { value, error } = useLoad(
    (signal) =>
      call("insight/v1/history", {
        query: { ...refQuery(target, "subject"), since: length ? now() - length : since, until },
        signal,
      }),
    JSON.stringify([target, since, until, length]),
    { everyMs: AGAIN_MS },
  );
  /** @type {Past | undefined} */
  const past = value;
  const choices = Object.entries(SPANS).map(([name, seconds]) =>
    a(
      {
        href: withQuery({ last: seconds, since: undefined, until: undefined }),
        "aria-current": seconds === length,
      },
      name,
    ),
  );
  const controls = div(
    { class: "toolbar" },
    div({ class: "choices", role: "group", "aria-label": "Time" }, choices),
    form(
      { onSubmit: lookAround },
      label(null, "Around ", input({ name: "time", type: "time", required: true })),
      button({ type: "submit" }, "Show"),
    ),
    p({ class: "facts grow" }, until ? `From ${timeOfDay(since ?? 0)} to ${timeOfDay(until)}` : ""),
    ul(
      { class: "legend", "aria-hidden": true },
      ["ROLLOUT", "FAILOVER", "CHANGE"].map((type) =>
        li({ class: type }, i({ class: "key" }), type.toLowerCase()),
      ),
    ),
  );
  if (!past) return group(controls, failure(error) ?? loading());
  const start = length ? past.now - length : (since ?? 0);
  const isCut = start < past.begins;
  // A young cluster's few minutes fill the plots.
  const span = /** @type {[number, number]} */ ([
    length && isCut ? Math.min(past.begins, past.now - 60) : start,
    until || past.now,
  ]);
  return group(
    controls,
    div(
      { class: "stack live" },
      past.samples
        ? plots(past, span)
        : MEASURED.test(target?.kind ?? "") &&
            p({ class: "empty" }, "There are no measurements of this time that you may see."),
      isCut && p({ class: "facts" }, `The masters remember from ${dateAndTime(past.begins)} on.`),
      past.gaps && gapsNote(past.gaps),
      div({ class: "beside" }, h(Timeline, { past }), past.busiest && busiest(past.busiest)),
    ),
  );
}

export function HistoryView() {
  const { namespace } = route.use();
  return group(
    div({ class: "view-head" }, h(Title, { text: namespace ? `History of ${namespace}` : "History" })),
    h(HistoryTab, { target: namespace ? { kind: "Namespace", name: namespace } : undefined }),
  );
}
