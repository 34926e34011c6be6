/** Leads from a service to its project's Compose file, which the cluster keeps (see project_files.py). */

import { h } from "preact";
import { call } from "../lib/api.js";
import { tags } from "../lib/dom.js";
import { handOver } from "../lib/drafts.js";
import { decodeBase64 } from "../lib/format.js";
import { COMPOSE_PROJECT } from "../lib/kinds.js";
import { href } from "../lib/routes.js";
import { useLoad } from "../lib/signals.js";
import { Command, failure, loading } from "../parts/bits.js";
import { Dialog } from "../parts/dialog.js";

const { code, p } = tags;

/**
 * Returns a project's files by their paths, and the folder from which it was deployed, unless it was pasted.
 * @param {Metadata} metadata of one of its objects
 * @param {AbortSignal} signal
 * @returns {Promise<{ files: Map<string, string>, origin?: { folder: string, machine: string } }>}
 */
async function savedFiles({ namespace, labels }, signal) {
  const labelSelector = `orchestra.dev/compose-files,${COMPOSE_PROJECT}=${labels?.[COMPOSE_PROJECT]}`;
  const [secret] = (
    await call(`api/v1/namespaces/${namespace}/secrets`, { query: { labelSelector }, signal })
  ).items;
  if (!secret) return { files: new Map() };
  /** @param {string} key */
  const text = (key) => new TextDecoder().decode(decodeBase64(secret.data[key] ?? ""));
  /** @type {{ key: string, path: string }[]} */
  const index = JSON.parse(text("index.json"));
  const origin = secret.metadata.annotations?.["orchestra.dev/compose-files-origin"];
  return {
    files: new Map(index.map(({ key, path }) => [path, text(key)])),
    origin: origin && JSON.parse(origin),
  };
}

/** @param {import("./actions.js").Asking} asking */
export function EditCompose({ object: { metadata }, path, onClose }) {
  const { value: saved, error } = useLoad((signal) => savedFiles(metadata, signal), path);
  const name = metadata.labels?.[COMPOSE_PROJECT];
  // Without its folder, a project would lose the files that it mounts or builds from.
  const file = saved?.origin ? undefined : saved?.files.get("compose.yaml");
  const open = async () => {
    handOver("compose", file ?? "");
    handOver(
      "compose-settings",
      JSON.stringify({ env: saved?.files.get(".env") ?? "", name, namespace: metadata.namespace }),
    );
    location.assign(href(["create", "compose"]));
  };
  const where = saved?.origin && [" in ", code(null, saved.origin.folder), ` on ${saved.origin.machine}`];
  return h(
    Dialog,
    { title: `Edit the project ${name}`, verb: "Open the file", confirm: Boolean(file) && open, onClose },
    !saved && (failure(error) ?? loading()),
    file &&
      p(null, "This opens the Compose file as it was last deployed. Nothing changes until you deploy it."),
    saved &&
      !file && [
        p(
          null,
          "This project was deployed from the command line. Change its Compose file",
          where,
          ", and run there:",
        ),
        h(Command, { text: `orchestra compose -p ${name} -n ${metadata.namespace} up -d` }),
      ],
  );
}
