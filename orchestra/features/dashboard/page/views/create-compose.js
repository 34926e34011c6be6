/** The tab of the view Create that takes a pasted Compose file. It shows the plan beside the text. */

import { h } from "preact";
import { useEffect, useState } from "preact/hooks";
import { carryOut, confirmPlan, fetchPlan, stepsOf } from "../lib/compose.js";
import { tags } from "../lib/dom.js";
import { useDraft } from "../lib/drafts.js";
import { counted } from "../lib/format.js";
import { yamlOf } from "../lib/manifests.js";
import { href, route } from "../lib/routes.js";
import { useLoad, useSettled } from "../lib/signals.js";
import { action, badge, checkbox, failure, group, icon, prose } from "../parts/bits.js";
import { CodeEditor } from "../parts/code-editor.js";
import { textField, VERBATIM } from "../parts/field.js";
import { plainTable } from "../parts/table-frame.js";

const { button, details, div, h2, li, p, section, span, strong, summary, textarea, ul } = tags;

/** @typedef {import("../lib/compose.js").Plan} Plan */
/** @typedef {import("../lib/compose.js").Note} Note */

const FILE = "compose.yaml";
// Each conversion starts a process on a master, so this pause is longer than that of other dry runs.
const PAUSE_MS = 800;
const PLACEHOLDER = "# Paste compose.yaml here.\nservices:\n  web:\n    image: nginx:1.27";
/** @type {Record<Note["level"], State>} The most important level comes first. */
const LOOKS = { error: "BAD", warning: "BUSY", info: "IDLE" };

const NO_SETTINGS = JSON.stringify({ env: "", name: "", namespace: "" });

/**
 * What was last deployed, so that it can be corrected. It returns only on request, because another file must
 * not inherit its name and its variables.
 * @type {{ project: string, text: string, settings: string } | undefined}
 */
let lastDeployed;

/** Stores a namespace that the page has chosen for a project, so that the next one does not follow it there. */
const OWN_NAMESPACE_KEY = "compose-own-namespace";

/**
 * @param {Note[]} notes
 * @param {(line: number) => void} goTo
 */
function noteList(notes, goTo) {
  /** @param {Note} note */
  const item = ({ level, file, line, message }) => {
    const place =
      file === FILE && line > 0
        ? button({ type: "button", class: "line-link", onClick: () => goTo(line) }, `Line ${line}`)
        : file && span({ class: "line-link" }, line ? `${file}, line ${line}` : file);
    const sign = span({ role: "img", "aria-label": level }, icon(level === "info" ? "info" : "BAD"));
    return li({ class: LOOKS[level] }, sign, p(null, place, " ", prose(message)));
  };
  const sorted = Object.keys(LOOKS).flatMap((level) => notes.filter((note) => note.level === level));
  return sorted.length > 0 && ul({ class: "card remarks", "aria-label": "Notes" }, sorted.map(item));
}

/** @param {{ plan: Plan }} props */
function Objects({ plan }) {
  const [isOpen, setOpen] = useState(false);
  const changes = {
    create: badge("WELL", "Create", "plus"),
    update: badge("BUSY", "Update", "LEAVING"),
    start: badge("WELL", "Start"),
    unchanged: span({ class: "faint" }, "Unchanged"),
    delete: badge("FAILED", "Delete"),
  };
  const rows = stepsOf(plan).map(({ verb, object }) => [object.metadata.name, object.kind, changes[verb]]);
  return group(
    plainTable("Objects", ["Name", "Kind", "Change"], rows),
    details(
      { onToggle: (event) => setOpen(event.currentTarget.open) },
      summary(null, "Manifests"),
      isOpen &&
        h(CodeEditor, {
          name: "Manifests",
          text: plan.apply.map(({ object }) => yamlOf(object)).join("---\n"),
        }),
    ),
  );
}

/** @param {Plan} plan */
function verdict({ notes, project, namespace }) {
  const count = (/** @type {string} */ level) => notes.filter((note) => note.level === level).length;
  if (count("error")) return badge("BAD", counted(count("error"), "error"));
  const where = project === namespace ? "" : ` in namespace ${namespace}`;
  return count("warning")
    ? badge("BUSY", `Ready to deploy${where}, with ${counted(count("warning"), "warning")}`, "BAD")
    : badge("WELL", `Ready to deploy${where}`);
}

/** @param {Plan} plan */
function subject({ project, namespace, exists, deployed_services: services }) {
  const name = project === namespace ? project : `${project} in the namespace ${namespace}`;
  if (!exists) return `Creates the new project ${name}.`;
  const contents = services.length ? `which has ${services.join(", ")}` : "whose data was kept";
  return `Changes the existing project ${name}, ${contents}.`;
}

export function ComposeTab() {
  const [{ text }, setText] = useDraft("compose", "");
  const [{ text: settingsText }, setSettingsText] = useDraft("compose-settings", NO_SETTINGS);
  /** @type {{ env: string, name: string, namespace: string }} */
  const settings = JSON.parse(settingsText);
  /** @param {Partial<typeof settings>} fields */
  const change = (fields) => setSettingsText(JSON.stringify({ ...settings, ...fields }));
  const shownNamespace = route.use().namespace;
  const chosen = shownNamespace === sessionStorage.getItem(OWN_NAMESPACE_KEY) ? "" : shownNamespace;
  const [removesOrphans, setRemovesOrphans] = useState(false);
  // The choice to start empty holds only for the texts for which it was made.
  const [emptyStartOf, setEmptyStartOf] = useState("");
  const texts = JSON.stringify([chosen, settingsText, text]);
  // `confirmPlan` adds to this object.
  const [images] = useState(/** @type {Record<string, Json>} */ ({}));
  const [selected, setSelected] = useState(/** @type {{ line: number } | undefined} */ (undefined));
  // `progress` is set while the plan is carried out. `round` counts the attempts, each of which needs a new plan.
  const [attempt, setAttempt] = useState(
    /** @type {{ round: number, progress?: string, error?: Error }} */ ({ round: 0 }),
  );

  const request = {
    compose: text,
    env: settings.env,
    name: settings.name.trim(),
    namespace: settings.namespace.trim() || chosen,
    remove_orphans: removesOrphans,
    start_empty: emptyStartOf === texts,
  };
  const key = JSON.stringify(request);
  const isSettled = useSettled(key, PAUSE_MS) === key;
  const isEmpty = !text.trim();
  const current = useLoad(
    async (signal) => (isSettled && !isEmpty ? fetchPlan({ ...request, images }, signal) : undefined),
    `${attempt.round}/${isSettled}/${key}`,
  );
  // The last plan stays in view while the next one is on its way, so that the page does not jump.
  const [earlier, setEarlier] = useState(/** @type {Plan | undefined} */ (undefined));
  useEffect(() => {
    if (current.value || current.error || isEmpty) setEarlier(current.value);
  }, [current.value, current.error, isEmpty]);
  useEffect(() => setAttempt(({ round, progress }) => ({ round, progress })), [key]);
  const plan = current.value ?? earlier;

  /** @param {Plan} shown */
  const deploy = async (shown) => {
    const report = (/** @type {string} */ progress) => setAttempt(({ round }) => ({ round, progress }));
    try {
      await carryOut(await confirmPlan({ ...request, images }, shown, report), report);
      const kept = JSON.stringify({ ...settings, namespace: request.namespace });
      lastDeployed = { project: shown.project, text, settings: kept };
      if (!request.namespace) sessionStorage.setItem(OWN_NAMESPACE_KEY, shown.namespace);
      setText();
      setSettingsText();
      if (route.value.parts[1] === "compose") location.assign(href([], { namespace: shown.namespace }));
    } catch (error) {
      setAttempt(({ round }) => ({ round: round + 1, error: /** @type {Error} */ (error) }));
    }
  };

  const last = lastDeployed;
  const notes = plan?.notes ?? [];
  const marks = notes.filter(({ file, line, level }) => file === FILE && line && level !== "info");
  const ready = current.value?.apply.length && !attempt.progress ? current.value : undefined;
  let status = current.value && verdict(current.value);
  if (!isEmpty && !current.value && !current.error) status = badge("BUSY", "Converting…");
  if (attempt.progress) status = badge("BUSY", attempt.progress);
  return div(
    { class: "halves" },
    div(
      { class: "form" },
      div(
        { class: "pair even" },
        textField({
          id: "name",
          title: "Project name",
          value: settings.name,
          placeholder: plan?.project,
          hint: "For a file without a top-level name.",
          problem: notes.some((note) => note.field === "name") ? "Enter a name." : undefined,
          onChange: (name) => change({ name }),
        }),
        textField({
          id: "namespace",
          title: "Namespace",
          value: settings.namespace,
          placeholder: chosen || plan?.namespace,
          hint: `Optional. The default is the ${chosen ? "chosen namespace" : "project name"}.`,
          onChange: (namespace) => change({ namespace }),
        }),
      ),
      h(CodeEditor, {
        name: "Compose file",
        text,
        onChange: setText,
        marks,
        selected,
        placeholder: PLACEHOLDER,
      }),
      details(
        null,
        summary(
          null,
          "Variables (.env)",
          settings.env.trim() &&
            span({ class: "faint" }, ` ${counted(settings.env.trim().split("\n").length, "line")}`),
        ),
        textarea({
          ...VERBATIM,
          "aria-label": "Variables (.env)",
          rows: 6,
          wrap: "off",
          placeholder: "DB_PASSWORD=…",
          value: settings.env,
          onInput: (event) => change({ env: event.currentTarget.value }),
        }),
      ),
    ),
    section(
      { class: "preview plan", "aria-label": "Plan" },
      div(
        { class: "toolbar" },
        h2(null, "Plan"),
        span({ class: "grow", role: "status" }, status),
        current.error && action("Try again", () => setAttempt(({ round }) => ({ round: round + 1 }))),
        action("Deploy", ready && (() => deploy(ready)), "primary"),
      ),
      failure(attempt.error ?? current.error),
      isEmpty &&
        p(
          { class: "empty" },
          "Paste a Compose file to see the objects that it would create, update and delete.",
        ),
      isEmpty &&
        last &&
        action(`Edit ${last.project} again`, () => {
          setText(last.text);
          setSettingsText(last.settings);
        }),
      plan &&
        div(
          { class: "blocks", "aria-busy": !current.value },
          plan.project && p(null, strong(null, subject(plan))),
          noteList(notes, (line) => setSelected({ line })),
          plan.leaves_data &&
            checkbox("Start empty, without that data", request.start_empty, (isChecked) =>
              setEmptyStartOf(isChecked ? texts : ""),
            ),
          plan.orphans.length > 0 &&
            checkbox(
              `Remove orphans (deployed services that are not in this file): ${plan.orphans.join(", ")}`,
              removesOrphans,
              setRemovesOrphans,
            ),
          plan.apply.length > 0 && [
            h(Objects, { plan }),
            plan.unread_images.length > 0 &&
              p(
                { class: "note" },
                "Deploying first pulls the images. If an image declares a data directory (VOLUME), it gets a " +
                  "PersistentVolumeClaim too, so that its files survive updates.",
              ),
          ],
        ),
    ),
  );
}
