/** Why an object is not as wanted: the root cause with what helps, and then the chain of its effects. */

import { h } from "preact";
import { useEffect, useState } from "preact/hooks";
import { call, send } from "../lib/api.js";
import { byCause } from "../lib/causes.js";
import { tags } from "../lib/dom.js";
import { PODS, pathOf } from "../lib/kinds.js";
import { withoutEscapes } from "../lib/logs.js";
import { useLoad } from "../lib/signals.js";
import { Age, Command, failure, icon, link, prose } from "../parts/bits.js";

const { div, figcaption, figure, h2, h3, li, ol, p, pre, section, span, strong, ul } = tags;

// An object that is well seldom becomes otherwise without a change of its own.
const AGAIN_MS = { unwell: 3000, well: 15_000 };
const TAIL = { tailLines: 8, limitBytes: 4000 };

/**
 * The end of a container's log. It shows nothing if there is none, since the step stands without it.
 * @param {{ step: Step }} props
 */
function LastLines({ step }) {
  const { ref, container, log } = step;
  const path = pathOf(PODS, ref.namespace, ref.name, "log");
  const query = { ...TAIL, container, previous: log === "previous" };
  const load = async (/** @type {AbortSignal} */ signal) => (await send(path, { query, signal })).text();
  return logFigure(useLoad(load, `${path}/${container}`, { version: step.text }).value?.trimEnd());
}

/** @param {string | undefined} text */
function logFigure(text) {
  return text
    ? figure(null, figcaption(null, "End of its log"), pre({ tabIndex: 0 }, withoutEscapes(text)))
    : null;
}

/** @param {Mark} event */
function eventLine({ id, reason, text, count = 1, time }) {
  const when = ["(", count > 1 && `${count} times, last `, h(Age, { seconds: time, suffix: " ago" }), ")"];
  return li({ key: id }, strong(null, reason), ` ${text} `, span({ class: "facts" }, when));
}

/**
 * @param {Step} step
 * @param {number} index Its place in its list, in which a Service may stand once for each port.
 * @param {boolean} showsLog
 */
function stepItem(step, index, showsLog) {
  const { depth = 0, ref, container, state, text, advice = [] } = step;
  // The scheduler's hint is in the step's own words already.
  const events = (step.events ?? []).filter((event) => event.warning);
  // The step at depth 0 is about the object of this page.
  const name = depth && !step.isDeleted ? link(ref) : strong(null, ref.name);
  return li(
    { key: `${index}/${ref.kind}/${ref.name}/${container}`, class: state },
    span({ class: "sign" }, icon(state)),
    div(
      null,
      p(
        { class: "about" },
        container ? ["Container ", strong(null, container), " of pod ", name] : [`${ref.kind} `, name],
      ),
      p({ class: "what" }, prose(text)),
      events.length > 0 && ul({ class: "events" }, events.map(eventLine)),
      showsLog && step.log && h(LastLines, { step }),
      logFigure(step.lastLines?.join("\n")),
      advice.map(({ text, commands = [] }) =>
        div(
          { class: "advice" },
          p(null, prose(text)),
          commands.map((command) => h(Command, { text: command })),
        ),
      ),
    ),
  );
}

/** @param {import("./object.js").Subject} subject */
export function Why({ target, object, may }) {
  const [isWell, setWell] = useState(false);
  const { value, error } = useLoad(
    (signal) => call("insight/v1/why", { query: { ...target }, signal }),
    object.metadata.uid,
    { everyMs: AGAIN_MS[isWell ? "well" : "unwell"], version: object.metadata.resourceVersion },
  );
  /** @type {Step[]} */
  const steps = value?.steps ?? [];
  const [first] = steps;
  useEffect(() => setWell(Boolean(value) && (!first || first.state === "WELL")), [value]);
  if (!value && !error) return p({ class: "notice IDLE loading" }, "Looking for the reason…");
  if (!first) return failure(error);
  if (steps.length === 1 && !first.advice && !first.events) {
    return p(
      { class: `notice ${first.state}`, role: "status" },
      icon(first.state),
      span(null, prose(first.text)),
    );
  }
  const { causes, effects, others } = byCause(steps);
  const isBroken = [...causes, ...effects].some(({ state }) => state === "BAD" || state === "FAILED");
  let title = causes.length ? "What it waits for" : "Status";
  if (isBroken) title = causes.length > 1 ? "Root causes" : "Root cause";
  /** @type {(look: string, some: Step[]) => Child} */
  const list = (look, some) =>
    some.length > 0 &&
    ol(
      { class: look },
      some.map((step, index) => stepItem(step, index, may("get", "", "pods/log"))),
    );
  return section(
    { class: "why card live", "aria-label": "Why" },
    h2(null, title),
    list("causes", causes),
    effects.length > 0 && h3(null, "Effects"),
    list("chain", effects),
    causes.length > 0 && others.length > 0 && h3(null, "Details"),
    list(causes.length ? "" : "chain", others),
  );
}
