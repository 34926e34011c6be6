/**
 * Reads Helm's releases with the viewer's own rights.
 *
 * Helm keeps each revision of a release in a Secret. Its labels have the release's name, revision and status,
 * and its key `release` has the rest as JSON, compressed with gzip and encoded in base64 once more.
 */

import { call } from "./api.js";
import { bytes, decodeBase64, secondsOf } from "./format.js";
import { PODS, pathOf } from "./kinds.js";

const SECRETS = { ...PODS, plural: "secrets" };
const ONLY_METADATA = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";
export const REVISIONS_MAX = 2000;
// A Secret has at most 1 MiB, which gzip could expand to 750 MiB. Large charts expand to about 10 MiB.
const EXPANDED_BYTES_MAX = 32 * 2 ** 20;
const CHUNK_BYTES = 4096;

/**
 * What the labels of a Secret say.
 * @typedef {object} Revision
 * @property {string} namespace
 * @property {string} name the release's name
 * @property {number} number
 * @property {string} status such as "deployed", "failed" or "superseded"
 * @property {number} time when Helm last wrote it, in seconds
 * @property {Metadata} secret
 */

/**
 * What the content of a Secret adds. All are texts, and "" if the release lacks them.
 * @typedef {Record<"chart" | "version" | "appVersion" | "description" | "notes" | "manifest", string>} Details
 */

/**
 * Returns revisions, the newest first, and whether there are more than REVISIONS_MAX.
 * @param {string} namespace "" for all
 * @param {string} selector selects the Secrets by their labels
 * @param {AbortSignal} signal
 */
export async function listRevisions(namespace, selector, signal) {
  const query = {
    labelSelector: `owner=helm,${selector}`,
    fieldSelector: "type=helm.sh/release.v1",
    limit: REVISIONS_MAX,
  };
  const list = await call(pathOf(SECRETS, namespace), { query, accept: ONLY_METADATA, signal });
  /** @type {Revision[]} */
  const revisions = (list.items ?? []).map((/** @type {ApiObject} */ { metadata }) => {
    const { name = metadata.name, version, status = "unknown", modifiedAt } = metadata.labels ?? {};
    // A later revision modifies this one when it supersedes it.
    const changed = status !== "superseded" && Number(modifiedAt) < 2 ** 33 && Number(modifiedAt);
    const time = changed || secondsOf(metadata.creationTimestamp);
    return {
      namespace: metadata.namespace,
      name,
      number: Number(version) || 0,
      status,
      time,
      secret: metadata,
    };
  });
  revisions.sort((one, other) => other.number - one.number);
  return { revisions, isCut: Boolean(list.metadata?.continue) };
}

/**
 * Decompresses gzip. Throws a RangeError beyond EXPANDED_BYTES_MAX.
 * @param {Uint8Array<ArrayBuffer>} data
 */
function gunzip(data) {
  // The browser expands each chunk whole, so the input comes in small ones, and only as the output is read.
  let offset = 0;
  const input = new ReadableStream({
    pull(controller) {
      controller.enqueue(data.subarray(offset, offset + CHUNK_BYTES));
      offset += CHUNK_BYTES;
      if (offset >= data.length) controller.close();
    },
  });
  let size = 0;
  const limiter = new TransformStream({
    transform(chunk, controller) {
      size += chunk.length;
      if (size > EXPANDED_BYTES_MAX) controller.error();
      else controller.enqueue(chunk);
    },
  });
  const output = input.pipeThrough(new DecompressionStream("gzip")).pipeThrough(limiter);
  return new Response(output).text().catch((error) => {
    // The Response replaces the stream's error with one of its own.
    throw size > EXPANDED_BYTES_MAX ? new RangeError("too large") : error;
  });
}

/** A Secret has Helm's labels, but its content cannot be read. Asking again does not help. */
export class UnreadableRelease extends Error {}

/**
 * Fetches and decodes the content of a revision. Throws an ApiError or an UnreadableRelease.
 * @param {Revision} revision
 * @param {AbortSignal} signal
 * @returns {Promise<Details>}
 */
export async function readDetails({ secret }, signal) {
  const { data } = await call(pathOf(SECRETS, secret.namespace, secret.name), { signal });
  /** @param {unknown} value */
  const text = (value) => (typeof value === "string" ? value : "");
  try {
    const stored = decodeBase64(atob(data.release));
    const isCompressed = stored[0] === 0x1f && stored[1] === 0x8b;
    const { chart, info, manifest } = JSON.parse(
      isCompressed ? await gunzip(stored) : new TextDecoder().decode(stored),
    );
    return {
      chart: text(chart.metadata.name),
      version: text(chart.metadata.version),
      appVersion: text(chart.metadata.appVersion),
      description: text(info?.description),
      notes: text(info?.notes),
      manifest: text(manifest),
    };
  } catch (error) {
    const why =
      error instanceof RangeError
        ? `expands to more than ${bytes(EXPANDED_BYTES_MAX)}`
        : "is not in Helm's format";
    throw new UnreadableRelease(`the Secret ${secret.name} ${why}`);
  }
}
