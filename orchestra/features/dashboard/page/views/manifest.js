/** The tab that shows and edits the manifest of an object. */

import { h } from "preact";
import { useState } from "preact/hooks";
import { call, hasCode } from "../lib/api.js";
import { tags } from "../lib/dom.js";
import { useDraft } from "../lib/drafts.js";
import { isComposeService, pathOf } from "../lib/kinds.js";
import { asUpdate, editable, parse, yamlOf } from "../lib/manifests.js";
import { rebased } from "../lib/merging.js";
import { action, checkbox, group } from "../parts/bits.js";
import { Dialog } from "../parts/dialog.js";
import { difference } from "../parts/difference.js";
import { ManifestEditor, STRICT, useMistakes, verdict } from "../parts/dry-run.js";

const { div, p } = tags;

/** @param {import("./object.js").Subject} subject */
export function ManifestTab({ kind, target, object, may }) {
  const path = pathOf(kind, target.namespace, target.name);
  const current = editable(object);
  const [{ base, text }, setText] = useDraft(object.metadata.uid, current);
  const [isWhole, setWhole] = useState(false);
  const [isAsking, setAsking] = useState(false);
  const isChanged = text !== base;
  const mayEdit = kind.verbs.includes("update") && may("update", kind.group, kind.plural, target.name);

  /** @type {import("../parts/dry-run.js").Write} */
  const update = async (manifest, query, all) => {
    if (all.length > 1) throw new Error("this text is for one object: Create takes several");
    // A controller's write of the status between the two requests is no conflict with the user's.
    for (let triesLeft = 3; ; triesLeft--) {
      const stored = await call(path);
      const merged = rebased(manifest, base, editable(stored));
      try {
        return await call(path, {
          method: "PUT",
          type: "application/yaml",
          body: asUpdate(merged, stored),
          query,
        });
      } catch (error) {
        if (!hasCode(error, 409) || !triesLeft) throw error;
      }
    }
  };
  const check = useMistakes(text, isChanged, update, current);
  const save = async () => {
    const { manifests } = parse(text);
    for (const manifest of manifests) await update(manifest, STRICT, manifests);
    setText();
  };
  const { managedFields: _managed, ...metadata } = /** @type {Json} */ (object.metadata);
  return group(
    mayEdit &&
      isComposeService(object) &&
      p(
        { class: "notice IDLE" },
        "This is made from a Compose file. To change the service, choose “Edit Compose file” above.",
      ),
    div(
      { class: "toolbar" },
      !isChanged && checkbox("With its status", isWhole, setWhole),
      verdict(check, isChanged),
      mayEdit && action("Discard", isChanged && (() => setText())),
      mayEdit &&
        action("Review and save", isChanged && !check.value?.length && (() => setAsking(true)), "primary"),
    ),
    isWhole
      ? h(ManifestEditor, { text: yamlOf({ ...object, metadata }) })
      : h(ManifestEditor, {
          text,
          onChange: mayEdit ? setText : undefined,
          mistakes: check.value,
        }),
    isAsking &&
      h(
        Dialog,
        { title: `Save ${target.name}`, verb: "Save", confirm: save, onClose: () => setAsking(false) },
        difference(base, text),
        current !== base && p(null, "The object has been changed since you began. Those changes stay."),
      ),
  );
}
