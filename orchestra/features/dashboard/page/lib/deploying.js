/**
 * Compares the objects of the form that deploys an image with the cluster, and writes them.
 *
 * Deleting a Deployment leaves its Service, Ingress, Secret and claim. When the same name is deployed again,
 * the claim is kept with its data, and the others are replaced or deleted. An object that the form has not
 * made is never changed.
 */

import { call, hasCode } from "./api.js";
import { CERTIFICATE, MANAGED_BY, objectsOf, readHost } from "./application.js";
import { findKind, groupOf, pathOf } from "./kinds.js";

/**
 * @typedef {object} Change
 * @property {"create" | "replace" | "keep" | "delete"} verb
 * @property {Kind} kind
 * @property {Json} object the object as the form wants it, or only its name if it is deleted
 * @property {Metadata} [stored] the metadata of the object that exists
 */

/** The cluster has something that contradicts one field of the form. */
export class FieldConflict extends Error {
  /**
   * @param {string} field
   * @param {string} message
   */
  constructor(field, message) {
    super(message);
    this.field = field;
  }
}

/**
 * Checks that no other Ingress serves the host, and returns the certificate that an Ingress of the same
 * namespace has for it. Both are as in `orchestra expose --host`. Throws a FieldConflict.
 * @param {string} host
 * @param {{ namespace: string, name: string }} own
 */
async function checkHost(host, own) {
  const kind = await findKind("networking.k8s.io", "Ingress");
  /** @type {{ items: ApiObject[] }} */
  const { items } = await call(pathOf(kind, "")).catch((error) => {
    if (!hasCode(error, 403)) throw error;
    return call(pathOf(kind, own.namespace));
  });
  let certificate;
  for (const { metadata, spec } of items) {
    const isNeighbour = metadata.namespace === own.namespace;
    if (isNeighbour && metadata.name === own.name) continue;
    const paths = (spec.rules ?? []).flatMap((/** @type {Json} */ rule) =>
      rule.host === host ? (rule.http?.paths ?? []) : [],
    );
    if (paths.some((/** @type {Json} */ { path = "/", pathType }) => path === "/" && pathType !== "Exact")) {
      throw new FieldConflict(
        "host",
        `The Ingress ${metadata.name} in ${metadata.namespace} already serves this host name.`,
      );
    }
    const tls = spec.tls?.find((/** @type {Json} */ each) => each.hosts?.includes(host));
    if (isNeighbour && tls?.secretName) {
      certificate ??= { secretName: tls.secretName, issuer: metadata.annotations?.[CERTIFICATE] };
    }
  }
  return certificate;
}

/**
 * Returns the changes that deploy the form's application, after a dry run of all of them.
 * Throws a FieldConflict or an ApiError.
 * @param {import("./application.js").Form} form valid fields
 * @param {string} namespace
 * @param {string} name
 */
export async function planChanges(form, namespace, name) {
  const { host } = readHost(form.host);
  const certificate = host ? await checkHost(host, { namespace, name }) : undefined;
  /** @type {Change[]} */
  const changes = [];
  // The Deployment is looked at first, because its conflict is the one that explains the others.
  for (const { body, ...head } of objectsOf(form, namespace, certificate).reverse()) {
    const kind = await findKind(groupOf(head.apiVersion), head.kind);
    /** @type {ApiObject | undefined} */
    const found = await call(pathOf(kind, namespace, head.metadata.name)).catch((error) => {
      if (!hasCode(error, 404) && !(hasCode(error, 403) && !body)) throw error;
    });
    const stored = found?.metadata;
    const isLeftover = head.kind !== "Deployment" && stored?.labels?.[MANAGED_BY.key] === MANAGED_BY.value;
    const isClaim = head.kind === "PersistentVolumeClaim";
    if (body && stored && (!isLeftover || stored.deletionTimestamp)) {
      const state = stored.deletionTimestamp ? "is still being deleted" : "exists already";
      throw new FieldConflict(
        "name",
        `The ${head.kind} ${stored.name} ${state} in ${namespace}. Choose another name.`,
      );
    }
    if (body) {
      const verb = stored ? (isClaim ? "keep" : "replace") : "create";
      changes.unshift({ verb, kind, object: { ...head, ...body }, stored });
    } else if (isLeftover && !isClaim) {
      changes.unshift({ verb: "delete", kind, object: head, stored });
    }
  }
  await write(changes, { dryRun: "All" });
  return changes;
}

/**
 * Makes the changes in their order. Throws an ApiError.
 * @param {Change[]} changes
 * @param {Query} [query]
 */
export async function write(changes, query = {}) {
  for (const { verb, kind, object, stored } of changes) {
    const { namespace, name } = object.metadata;
    const path = pathOf(kind, namespace, name);
    if (verb === "create") {
      await call(pathOf(kind, namespace), { method: "POST", body: object, query });
    } else if (verb === "replace") {
      // With the uid, a new object of the same name is never replaced or deleted in this one's place.
      await call(path, {
        method: "PUT",
        body: { ...object, metadata: { ...object.metadata, uid: stored?.uid } },
        query,
      });
    } else if (verb === "delete") {
      // A deletion's options are in its body, if it has one.
      const dryRun = query.dryRun ? [query.dryRun] : undefined;
      await call(path, { method: "DELETE", body: { preconditions: { uid: stored?.uid }, dryRun }, query });
    }
  }
}
