/** The tab of the view Create that takes pasted manifests. */

import { h } from "preact";
import { useEffect, useState } from "preact/hooks";
import { call, hasCode } from "../lib/api.js";
import { tags } from "../lib/dom.js";
import { handOver, useDraft } from "../lib/drafts.js";
import { counted } from "../lib/format.js";
import { findKind, groupOf, pathOf, refOf } from "../lib/kinds.js";
import { fieldOf, parse, textOf } from "../lib/manifests.js";
import { href, objectHref, route } from "../lib/routes.js";
import { action, failure, group } from "../parts/bits.js";
import { ManifestEditor, STRICT, useMistakes, verdict } from "../parts/dry-run.js";

const { div, p } = tags;

/** @typedef {import("../lib/manifests.js").Manifest} Manifest */

/**
 * Whether a text is a Compose file, by the keys that begin its lines.
 * @param {string} text
 */
function isCompose(text) {
  return /^\ufeff?services:/m.test(text) && !/^\ufeff?(apiVersion|kind):/m.test(text);
}

export function ManifestsTab() {
  const chosen = route.use().namespace || "default";
  const [{ text }, setText] = useDraft("manifests", "");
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
  const isChecked = Boolean(text.trim()) && !isCompose(text);
  const check = useMistakes(text, isChecked, create);
  const openAsCompose = () => {
    handOver("compose", text);
    setText();
    location.assign(href(["create", "compose"]));
  };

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
        ? `Created ${counted(made.length, "object")} (removed from the editor). The next one failed: `
        : "";
      setText(text.slice(manifests[made.length]?.range[0]));
      setState({ error: new Error(before + /** @type {Error} */ (error).message) });
    }
  };
  return group(
    div(
      { class: "toolbar" },
      p({ class: "facts" }, `Paste manifests here. Objects without a namespace are created in ${chosen}.`),
      verdict(check, isChecked),
      isCompose(text)
        ? action("Open it as a Compose file", openAsCompose, "primary")
        : action("Create", check.value?.length === 0 && !state.isBusy && createAll, "primary"),
    ),
    failure(state.error),
    h(ManifestEditor, { text, onChange: setText, mistakes: check.value }),
  );
}
