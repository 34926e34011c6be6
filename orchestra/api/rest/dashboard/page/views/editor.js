/** Edits a manifest, or writes new ones. The masters try each pause in the typing, and mistakes are marked. */

import { ApiError, call, hasCode } from "../lib/api.js";
import { classes, tags } from "../lib/dom.js";
import { counted, sentence } from "../lib/format.js";
import { findKind, groupOf, pathOf, refOf } from "../lib/kinds.js";
import { asUpdate, editable, mistakesOf, parse, textOf, yamlOf } from "../lib/manifests.js";
import { objectHref, route } from "../lib/routes.js";
import { useLoad, useSettled } from "../lib/signals.js";
import { action, badge, checkbox, failure, group, Title } from "../parts/bits.js";
import { Dialog } from "../parts/dialog.js";
import { difference } from "../parts/difference.js";
import { h, useEffect, useRef, useState } from "../vendor/preact.js";

const { button, div, li, p, span, textarea, ul } = tags;

/** @typedef {import("../lib/manifests.js").Manifest} Manifest */
/** @typedef {import("../lib/manifests.js").Mistake} Mistake */
/** @typedef {(manifest: Manifest, query: Query, all: Manifest[]) => Promise<unknown>} Write */

const STRICT = { fieldValidation: "Strict" };
const MANIFESTS_MAX = 100;
const CHANGED = "somebody has changed the object since you began: discard your changes, and make them again";

/** The texts that have not been saved, so that a look at another tab or view loses nothing. */
const drafts = /** @type {Map<string, { base: string, text: string }>} */ (new Map());
addEventListener("beforeunload", (event) => drafts.size && event.preventDefault());

/**
 * Returns a text that is being edited and the one from which it was begun, and what changes it.
 * @param {string} key
 * @param {string} stored the text while nobody has edited it
 * @returns {[{ base: string, text: string }, (text?: string) => void]}
 */
function useDraft(key, stored) {
  const [, redraw] = useState({});
  const draft = drafts.get(key) ?? { base: stored, text: stored };
  /** @param {string} [text] */
  const set = (text = draft.base) => {
    if (text === draft.base) drafts.delete(key);
    else drafts.set(key, { base: draft.base, text });
    redraw({});
  };
  return [draft, set];
}

/**
 * Tries a text as a dry run. It returns no mistakes while the answer for this very text is still to come.
 * @param {string} text
 * @param {boolean} isWanted
 * @param {Write} write
 * @returns {{ value?: Mistake[], error?: Error }}
 */
function useMistakes(text, isWanted, write) {
  const settled = useSettled(text, 400);
  const check = async () => {
    if (!isWanted || settled !== text) return undefined;
    const { manifests, mistakes } = parse(text);
    if (!manifests.length || manifests.length > MANIFESTS_MAX) {
      mistakes.push({ line: 1, message: `the text needs between 1 and ${MANIFESTS_MAX} objects` });
    }
    for (const manifest of mistakes.length ? [] : manifests) {
      await write(manifest, { ...STRICT, dryRun: "All" }, manifests).catch((error) => {
        if (error instanceof ApiError && error.isPassing) throw error;
        mistakes.push(...mistakesOf(text, manifest, error));
      });
    }
    return mistakes.sort((one, other) => one.line - other.line);
  };
  return useLoad(check, `${isWanted}/${settled === text}/${text}`);
}

/** @param {{ text: string, onChange?: (text: string) => void, mistakes?: Mistake[] }} props */
function Editor({ text, onChange, mistakes = [] }) {
  const area = useRef(/** @type {HTMLTextAreaElement | null} */ (null));
  const lines = text.split("\n");
  const wrong = new Set(mistakes.map((mistake) => mistake.line));
  /** @param {number} line */
  const goTo = (line) => {
    const start = lines.slice(0, line - 1).reduce((sum, each) => sum + each.length + 1, 0);
    area.current?.setSelectionRange(start, start + (lines[line - 1]?.length ?? 0));
    area.current?.focus({ preventScroll: true });
    area.current?.previousElementSibling?.children[line - 1]?.scrollIntoView({ block: "center" });
  };
  /** @param {KeyboardEvent & { currentTarget: HTMLTextAreaElement }} event */
  const keepIndent = (event) => {
    if (event.key !== "Enter" || !onChange || event.isComposing) return;
    const line = text.slice(0, event.currentTarget.selectionStart).split("\n").at(-1) ?? "";
    const indent = (/^ *(- )?/.exec(line)?.[0].length ?? 0) + (line.endsWith(":") ? 2 : 0);
    // Only this call keeps the browser's undo working.
    if (document.execCommand("insertText", false, `\n${" ".repeat(indent)}`)) event.preventDefault();
  };
  return group(
    div(
      { class: "editor" },
      div(
        { class: "gutter", "aria-hidden": true },
        lines.map((_, index) => span({ class: classes(wrong.has(index + 1) && "wrong") }, index + 1)),
      ),
      textarea({
        ref: area,
        "aria-label": "Manifest",
        "aria-invalid": mistakes.length > 0,
        "aria-describedby": "mistakes",
        readOnly: !onChange,
        rows: lines.length + 1,
        wrap: "off",
        spellcheck: false,
        autocapitalize: "off",
        value: text,
        onKeyDown: keepIndent,
        onInput: (event) => onChange?.(event.currentTarget.value),
      }),
    ),
    ul(
      { id: "mistakes", class: "mistakes", "aria-live": "polite" },
      mistakes.map(({ line, message }) =>
        li(
          null,
          button({ type: "button", class: "plain", onClick: () => goTo(line) }, `Line ${line}`),
          span(null, message),
        ),
      ),
    ),
  );
}

/**
 * @param {{ value?: Mistake[], error?: Error }} check
 * @param {boolean} isChanged
 */
function verdict({ value, error }, isChanged) {
  /** @type {[State, string]} */
  let [state, text] = ["BUSY", error ? `Not checked. ${sentence(error.message)}` : "Checking…"];
  if (value)
    [state, text] = value.length
      ? ["BAD", counted(value.length, "mistake")]
      : ["WELL", "The masters accept it"];
  return span({ class: "grow", role: "status" }, isChanged && badge(state, text));
}

/** @param {import("./object.js").Subject} subject */
export function ManifestTab({ kind, target, object, may }) {
  const path = pathOf(kind, target.namespace, target.name);
  const [{ base, text }, setText] = useDraft(object.metadata.uid, editable(object));
  const [isWhole, setWhole] = useState(false);
  const [isAsking, setAsking] = useState(false);
  const isChanged = text !== base;
  const mayEdit = kind.verbs.includes("update") && may("update", kind.group, kind.plural, target.name);

  /** @type {Write} */
  const update = async (manifest, query, all) => {
    if (all.length > 1) throw new Error("this text is for one object: Create takes several");
    // A controller's write of the status between the two requests is no conflict with the user's.
    for (let triesLeft = 3; ; triesLeft--) {
      const stored = await call(path);
      if (editable(stored) !== base) throw new Error(CHANGED);
      try {
        return await call(path, {
          method: "PUT",
          type: "application/yaml",
          body: asUpdate(manifest, stored),
          query,
        });
      } catch (error) {
        if (!hasCode(error, 409) || !triesLeft) throw error;
      }
    }
  };
  const check = useMistakes(text, isChanged, update);
  const save = async () => {
    const { manifests } = parse(text);
    for (const manifest of manifests) await update(manifest, STRICT, manifests);
    setText();
  };
  const { managedFields: _managed, ...metadata } = /** @type {Json} */ (object.metadata);
  return group(
    div(
      { class: "toolbar" },
      !isChanged && checkbox("With its status", isWhole, setWhole),
      verdict(check, isChanged),
      mayEdit && action("Discard", isChanged && (() => setText())),
      mayEdit &&
        action("Review and save", isChanged && !check.value?.length && (() => setAsking(true)), "primary"),
    ),
    isWhole
      ? h(Editor, { text: yamlOf({ ...object, metadata }) })
      : h(Editor, { text, onChange: mayEdit ? setText : undefined, mistakes: check.value }),
    isAsking &&
      h(
        Dialog,
        { title: `Save ${target.name}`, verb: "Save", confirm: save, onClose: () => setAsking(false) },
        difference(base, text),
      ),
  );
}

/**
 * @param {Manifest} manifest
 * @param {string[]} path
 */
function fieldOf(manifest, ...path) {
  const value = manifest.getIn(path);
  return typeof value === "string" ? value : "";
}

export function CreateView() {
  const chosen = route.use().namespace || "default";
  const [{ text }, setText] = useDraft("", "");
  const [state, setState] = useState(/** @type {{ isBusy?: boolean, error?: Error }} */ ({}));
  useEffect(() => setState((before) => ({ error: before.error })), [text]);

  /** @type {(manifest: Manifest, query: Query, all: Manifest[]) => Promise<Ref | undefined>} */
  const create = async (manifest, query, all) => {
    const [apiVersion, name] = [fieldOf(manifest, "apiVersion"), fieldOf(manifest, "kind")];
    if (!apiVersion || !name) throw new Error("an object needs an apiVersion and a kind");
    const namespace = fieldOf(manifest, "metadata", "namespace") || chosen;
    const kind = {
      ...(await findKind(groupOf(apiVersion), name)),
      version: apiVersion.split("/").at(-1) ?? "",
    };
    const isInNewNamespace = all.some(
      (each) => fieldOf(each, "kind") === "Namespace" && fieldOf(each, "metadata", "name") === namespace,
    );
    try {
      const options = { method: "POST", type: "application/yaml", body: textOf(manifest), query };
      return refOf(kind, (await call(pathOf(kind, namespace), options)).metadata);
    } catch (error) {
      // A dry run cannot try what goes into a namespace that the same text creates.
      if (!(query.dryRun && isInNewNamespace && hasCode(error, 404))) throw error;
      return undefined;
    }
  };
  const check = useMistakes(text, Boolean(text.trim()), create);

  const createAll = async () => {
    const { manifests } = parse(text);
    setState({ isBusy: true });
    /** @type {(Ref | undefined)[]} */
    const made = [];
    try {
      for (const manifest of manifests) made.push(await create(manifest, STRICT, manifests));
      setText();
      const shown = made.find((ref) => ref?.group === "apps") ?? made[0];
      if (shown) location.assign(objectHref(shown));
    } catch (error) {
      const before = made.length
        ? `Created ${counted(made.length, "object")}, and took that out of the text. Then: `
        : "";
      setText(text.slice(manifests[made.length]?.range[0]));
      setState({ error: new Error(before + /** @type {Error} */ (error).message) });
    }
  };
  return group(
    div({ class: "view-head" }, h(Title, { text: "Create" })),
    div(
      { class: "toolbar" },
      p({ class: "facts" }, `Paste manifests here. Those without a namespace go to ${chosen}.`),
      verdict(check, Boolean(text.trim())),
      action("Create", check.value?.length === 0 && !state.isBusy && createAll, "primary"),
    ),
    failure(state.error),
    h(Editor, { text, onChange: setText, mistakes: check.value }),
  );
}
