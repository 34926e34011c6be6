/** What stands around every view: the navigation, the namespace, the user and the state of the connection. */

import { h } from "preact";
import { useEffect, useState } from "preact/hooks";
import { signOut, whoAmI } from "../lib/api.js";
import { classes, tags } from "../lib/dom.js";
import { titleOf } from "../lib/kinds.js";
import { useOverview } from "../lib/overview.js";
import { useOwnNamespaces, useRights } from "../lib/rights.js";
import { href, listHref, markAddress, replaceAddress, route, withQuery } from "../lib/routes.js";
import { Signal, useLoad } from "../lib/signals.js";
import { useList } from "../lib/streams.js";
import { action, badge, icon } from "./bits.js";
import { latestHealth, useHealth } from "./health.js";

const { a, button, div, form, header, img, input, li, main, nav, option, p, select, span, ul } = tags;

/** The kinds in the navigation, as GROUP/KIND/PLURAL. A "!" marks those that have no namespace. */
const SECTIONS = {
  Workloads:
    "/Pod/pods apps/Deployment/deployments apps/StatefulSet/statefulsets apps/DaemonSet/daemonsets " +
    "batch/Job/jobs batch/CronJob/cronjobs",
  Network: "/Service/services networking.k8s.io/Ingress/ingresses",
  Data: "/PersistentVolumeClaim/persistentvolumeclaims /ConfigMap/configmaps /Secret/secrets",
  Cluster: "/Node/nodes/! /Namespace/namespaces/! /Event/events",
};
const NAMESPACES_MAX = 200;

const systemIsDark = matchMedia("(prefers-color-scheme: dark)");
const systemTheme = () => (systemIsDark.matches ? "dark" : "light");
export const theme = new Signal("");

/** Takes the theme that the user has chosen, or else the system's. */
function applyTheme() {
  const chosen = localStorage.getItem("orchestra-theme") ?? systemTheme();
  document.documentElement.dataset.theme = chosen;
  theme.set(chosen);
}
applyTheme();
systemIsDark.addEventListener("change", applyTheme);

function switchTheme() {
  const other = theme.value === "dark" ? "light" : "dark";
  if (other === systemTheme()) localStorage.removeItem("orchestra-theme");
  else localStorage.setItem("orchestra-theme", other);
  applyTheme();
}

addEventListener("keydown", (event) => {
  const isTyping =
    event.target instanceof Element && event.target.closest("input, textarea, select, dialog, .editor");
  const field = document.querySelector("main input[type=search]");
  if (event.key === "/" && !isTyping && field instanceof HTMLElement) {
    event.preventDefault();
    field.focus();
  }
});

/** @param {string} namespace */
function choose(namespace) {
  const [view, group, kind = ""] = route.value.parts;
  if (view === "object") location.assign(href(["list", group, kind], { namespace }));
  else location.assign(view === "helm" ? href(["helm"], { namespace }) : withQuery({ namespace }));
}

/**
 * Lets the user type a namespace.
 * @param {string} namespace
 */
function namespaceField(namespace) {
  /** @param {SubmitEvent & { currentTarget: HTMLFormElement }} event */
  const onSubmit = (event) => {
    event.preventDefault();
    choose(String(new FormData(event.currentTarget).get("namespace")).trim());
  };
  const attributes = { name: "namespace", "aria-label": "Namespace", placeholder: "All namespaces" };
  return form(
    { onSubmit },
    input({ ...attributes, autocomplete: "off", key: namespace, defaultValue: namespace }),
  );
}

/**
 * @param {string} namespace
 * @param {string[]} choices
 */
function namespaceMenu(namespace, choices) {
  const names = new Set([...choices, namespace]);
  return select(
    { "aria-label": "Namespace", value: namespace, onChange: (event) => choose(event.currentTarget.value) },
    option({ value: "" }, "All namespaces"),
    [...names].filter(Boolean).map((name) => option({ key: name, value: name }, name)),
  );
}

/** @param {{ namespace: string }} props */
function Namespaces({ namespace }) {
  const { value } = useList("api/v1/namespaces", {}, { limit: NAMESPACES_MAX });
  const names = (value?.items ?? []).map((item) => item.metadata.name);
  return value?.lastKey ? namespaceField(namespace) : namespaceMenu(namespace, names);
}

/**
 * Lets the user choose a namespace. One whose roles are all in a single namespace is taken there.
 * @param {{ namespace: string, mayEverywhere: ReturnType<typeof useRights> }} props
 */
function NamespaceChoice({ namespace, mayEverywhere }) {
  const own = useOwnNamespaces();
  const isConfined = mayEverywhere.isKnown && !mayEverywhere("list", "", "pods") && own.length > 0;
  const only = isConfined && own.length === 1 && own[0];
  useEffect(() => {
    if (only && !route.value.namespace) replaceAddress(withQuery({ namespace: only }));
  }, [only]);
  if (mayEverywhere("list", "", "namespaces")) return h(Namespaces, { namespace });
  return isConfined ? namespaceMenu(namespace, own) : namespaceField(namespace);
}

/**
 * @param {string} address
 * @param {string} text
 * @param {boolean} isCurrent
 */
function entry(address, text, isCurrent) {
  return li(null, a({ href: address, "aria-current": isCurrent ? "page" : undefined }, text));
}

/**
 * @param {import("../lib/rights.js").May} mayHere
 * @param {import("../lib/rights.js").May} mayEverywhere
 */
function sections(mayHere, mayEverywhere) {
  const [view, shownGroup, shownKind] = route.value.parts;
  return Object.entries(SECTIONS).map(([title, kinds]) => {
    const entries = kinds.split(" ").flatMap((text) => {
      const [group = "", kind = "", plural = "", isGlobal] = text.split("/");
      if (!(isGlobal ? mayEverywhere : mayHere)("list", group, plural)) return [];
      const name = kind === "PersistentVolumeClaim" ? "Volume claims" : titleOf({ kind, plural });
      return [entry(listHref({ group, kind }), name, group === shownGroup && kind === shownKind)];
    });
    // Helm keeps its releases in Secrets.
    if (title === "Workloads" && mayHere("list", "", "secrets")) {
      entries.push(entry(href(["helm"]), "Helm releases", view === "helm"));
    }
    if (title === "Data" && mayEverywhere("list", "orchestra.dev", "members")) {
      entries.push(entry(href(["backups"]), "Backups", view === "backups"));
    }
    if (title === "Network" && mayEverywhere("list", "", "nodes")) {
      entries.push(entry(href(["exposure"]), "Exposure", view === "exposure"));
      entries.push(entry(href(["mesh"]), "Mesh", view === "mesh"));
    }
    return (
      entries.length > 0 && div(null, p({ "aria-hidden": true }, title), ul({ "aria-label": title }, entries))
    );
  });
}

/**
 * Follows the cluster's health while another view than the overview is shown.
 * @param {{ namespace: string }} props
 */
function Watcher({ namespace }) {
  useHealth(useOverview({ namespace }), namespace);
  return null;
}

/** @param {{ children?: Child }} props */
export function Frame({ children }) {
  const { parts, namespace } = route.use();
  const [view = ""] = parts;
  const [isOpen, setOpen] = useState(false);
  const user = useLoad(() => whoAmI(), "", { everyMs: 30_000 }).value;
  // A bookmark that is opened with an expired token stays unmarked, and so is shown after the sign-in.
  useEffect(() => void (user && markAddress()), [user, route.value]);
  const [mayHere, mayEverywhere] = [useRights(namespace), useRights("")];
  const health = latestHealth.use();
  useEffect(() => {
    setOpen(false);
    scrollTo(0, 0);
  }, [parts.slice(0, 5).join("/")]);
  const createsHere = ["deployments", "pods", "configmaps"].some((plural) =>
    mayHere("create", plural === "deployments" ? "apps" : "", plural),
  );
  const isDark = theme.use() === "dark";
  return div(
    { class: classes("frame", isOpen && "open", health?.isStale && "stale") },
    action("Skip to the content", () => document.querySelector("h1")?.focus(), "skip"),
    header(
      null,
      button(
        {
          class: "plain menu",
          type: "button",
          "aria-label": "Menu",
          "aria-expanded": isOpen,
          onClick: () => setOpen(!isOpen),
        },
        icon("menu"),
      ),
      a(
        { class: "brand", href: href([]), "aria-label": "Orchestra" },
        img({ src: "icon.svg", alt: "" }),
        span(null, "Orchestra"),
      ),
      h(NamespaceChoice, { namespace, mayEverywhere }),
      span(
        { class: "health" },
        view && h(Watcher, { namespace }),
        view && health && a({ href: href([]) }, badge(health.state, health.title)),
      ),
      createsHere &&
        a(
          { class: "button create", href: href(["create"]), "aria-label": "Create" },
          icon("plus"),
          span(null, "Create"),
        ),
      button(
        {
          class: "plain",
          type: "button",
          "aria-label": "Dark theme",
          "aria-pressed": isDark,
          onClick: switchTheme,
        },
        icon("theme"),
      ),
    ),
    nav(
      { "aria-label": "Main", onClick: () => setOpen(false) },
      ul(null, entry(href([]), "Overview", !view), entry(href(["history"]), "History", view === "history")),
      sections(mayHere, mayEverywhere),
      ul(null, entry(href(["kinds"]), "All kinds", view === "kinds")),
      div({ class: "user" }, span({ title: user }, user), action("Sign out", signOut, "plain")),
    ),
    main(
      null,
      view &&
        health?.isStale &&
        p({ class: "notice BUSY", role: "status" }, `Not connected. ${health.detail}`),
      children,
    ),
  );
}
