/** The page of one object of any kind: its actions and its tabs. */

import { h } from "preact";
import { tags } from "../lib/dom.js";
import { pathOf, podsOf, refOf, titleOf, useKind } from "../lib/kinds.js";
import { lazy } from "../lib/lazy.js";
import { useRights } from "../lib/rights.js";
import { listHref, objectHref, route } from "../lib/routes.js";
import { useLoad } from "../lib/signals.js";
import { useObject } from "../lib/streams.js";
import { failure, group, loading, Title } from "../parts/bits.js";
import { Actions } from "./actions.js";
import { SummaryTab } from "./summary.js";

const { a, div, nav, p } = tags;

/**
 * What a tab and an action get.
 * @typedef {object} Subject
 * @property {Kind} kind
 * @property {Ref} target
 * @property {ApiObject} object
 * @property {import("../lib/rights.js").May} may what the user may do in the object's namespace
 */

/**
 * The tabs beside the summary. Each is loaded when it is first shown.
 * @type {Map<string, () => Promise<(subject: Subject) => Child>>}
 */
const TABS = new Map([
  ["logs", lazy(async () => (await import("./logs.js")).LogsTab)],
  ["terminal", lazy(async () => (await import("./shell.js")).ShellTab)],
  ["history", lazy(async () => (await import("./history.js")).HistoryTab)],
  ["manifest", lazy(async () => (await import("./manifest.js")).ManifestTab)],
]);

const loadDrainState = lazy(async () => (await import("./drain.js")).DrainState);

/** @param {Subject} subject */
function tabsOf({ kind, object, may }) {
  const isPod = !kind.group && kind.kind === "Pod";
  const runsPods =
    kind.isNamespaced && podsOf(kind, object) && may("list", "", "pods", isPod ? object.metadata.name : "");
  const name = isPod ? object.metadata.name : undefined;
  return [
    "",
    ...(runsPods && may("get", "", "pods/log", name) ? ["logs"] : []),
    ...(runsPods && may("create", "", "pods/exec", name) ? ["terminal"] : []),
    "history",
    "manifest",
  ];
}

/** @param {{ name: string, subject: Subject }} props */
function Tab({ name, subject }) {
  const { value, error } = useLoad(TABS.get(name) ?? (async () => SummaryTab), name);
  if (!name) return h(SummaryTab, subject);
  return value ? h(value, subject) : (failure(error) ?? loading());
}

/** @param {{ node: string }} props */
function Cordoned({ node }) {
  const { value, error } = useLoad(loadDrainState, "");
  return value ? h(value, { node }) : failure(error);
}

/** @param {{ kind: Kind, namespace: string, name: string, tab: string }} props */
function Page({ kind, namespace, name, tab }) {
  const { value: object, error } = useObject(pathOf(kind, namespace), name);
  const may = useRights(namespace);
  const target = { group: kind.group, kind: kind.kind, namespace, name };
  const subject = object && { kind, target: refOf(kind, object.metadata), object, may };
  const head = div(
    { class: "view-head" },
    div(
      null,
      p({ class: "above" }, a({ href: listHref(kind) }, titleOf(kind)), namespace && ` in ${namespace}`),
      h(Title, { text: name }),
    ),
    subject && h(Actions, subject),
  );
  if (object === null) {
    // What a deleted pod has used and done is often the very question.
    const gone = { kind, target, object: /** @type {Json} */ ({ metadata: target }), may };
    return group(
      head,
      p(
        { class: "notice IDLE", role: "status" },
        `This ${kind.kind} does not exist, or no longer. This is its history.`,
      ),
      h(Tab, { name: "history", subject: gone }),
    );
  }
  if (!subject) return group(head, failure(error) ?? loading());
  const tabs = tabsOf(subject).map((each) =>
    a(
      { key: each, href: objectHref(target, each), "aria-current": each === tab ? "page" : undefined },
      each ? each.charAt(0).toUpperCase() + each.slice(1) : "Summary",
    ),
  );
  const isCordoned = !kind.group && kind.kind === "Node" && subject.object.spec?.unschedulable;
  return group(
    head,
    isCordoned && may("list", "", "pods") && h(Cordoned, { node: name }),
    nav({ class: "tabs", "aria-label": `Views of ${name}` }, tabs),
    h(Tab, { key: `${subject.object.metadata.uid}/${tab}`, name: tab, subject }),
  );
}

export function ObjectView() {
  const [, apiGroup = "", kindName = "", namespace = "", name = "", tab = ""] = route.use().parts;
  const { value: kind, error } = useKind(apiGroup, kindName);
  if (!kind) return error ? group(h(Title, { text: name }), failure(error)) : loading();
  return h(Page, { kind, namespace: kind.isNamespaced ? namespace : "", name, tab });
}
