/**
 * Deploys a pasted Compose file. A master converts it into a plan, and this module carries that plan out with
 * the viewer's own rights. orchestra/features/compose/api/pasting/messages.py describes the request and the plan.
 */

import { call, hasCode, merge } from "./api.js";
import { findKind, groupOf, pathOf } from "./kinds.js";

/**
 * @typedef {object} Request
 * @property {string} compose
 * @property {string} env
 * @property {string} name
 * @property {string} namespace
 * @property {boolean} remove_orphans
 * @property {boolean} start_empty
 * @property {Record<string, Json>} images by reference, the images' settings
 */
/** @typedef {{ level: "error" | "warning" | "info", file: string, line: number, message: string, field?: string }} Note */
/**
 * @typedef {object} PlanStep
 * @property {"create" | "update" | "unchanged" | "start" | "delete"} verb
 * @property {Json} object
 * @property {Json} [patch]
 * @property {{ object: Json, patch: Json }[]} [patches_before]
 * @property {{ object: Json, patch: Json }[]} [patches_after]
 */
/**
 * @typedef {object} Plan
 * @property {string} project
 * @property {string} namespace
 * @property {boolean} exists
 * @property {string[]} deployed_services
 * @property {Note[]} notes
 * @property {string[]} orphans
 * @property {boolean} leaves_data
 * @property {string[]} unread_images
 * @property {string[]} unpulled_images
 * @property {PlanStep[]} delete_before
 * @property {PlanStep[]} apply
 * @property {PlanStep[]} delete_after
 */

// `orchestra compose` has the same field manager, so each removes the fields that the other has set.
const APPLY = { fieldManager: "orchestra-compose", force: true };
const GONE_POLL_MS = 300;
// How long the pods of a deleted workload may take to stop.
const GONE_MINUTES_MAX = 10;

// The names of new Secrets depend on this salt. It stays the same, so that two plans can be compared.
const SALT = crypto.getRandomValues(new Uint32Array(4)).join("-");

/**
 * @param {Request} request
 * @param {AbortSignal} [signal]
 * @returns {Promise<Plan>}
 */
export function fetchPlan({ namespace, ...fields }, signal) {
  const body = { ...fields, salt: SALT };
  return call("compose/v1/plan", { method: "POST", body, query: { namespace, timeout: "60s" }, signal });
}

/** @param {Plan} plan */
export function stepsOf(plan) {
  return [...plan.delete_before, ...plan.apply, ...plan.delete_after];
}

/**
 * Returns the plan to carry out for the one that the viewer has accepted. It has the nodes pull the project's
 * images, and adds their settings to `request.images`, so the result may have further claims for their VOLUMEs.
 * Throws if the result has anything else that the viewer should see first.
 * @param {Request} request
 * @param {Plan} shown
 * @param {(text: string) => void} report receives the progress
 */
export async function confirmPlan(request, shown, report) {
  report("Checking…");
  // The patches that start containers have the time of their plan.
  const textOf = (/** @type {Plan} */ plan) =>
    JSON.stringify(stepsOf(plan).map(({ verb, object }) => [verb, object]));
  const current = await fetchPlan(request);
  if (textOf(current) !== textOf(shown)) {
    throw new Error(
      "the cluster has changed since this plan was made. Review the new plan, and deploy again",
    );
  }
  if (!shown.unread_images.length) return current;
  for (const image of shown.unread_images) {
    report(`Pulling ${image}…`);
    const pull = shown.unpulled_images.includes(image) && "never";
    const query = { image, namespace: shown.namespace, pull };
    request.images[image] = await call("compose/v1/image", { method: "POST", query });
  }
  report("Checking…");
  const plan = await fetchPlan(request);
  const accepted = new Set(risksOf(shown));
  if (risksOf(plan).some((risk) => !accepted.has(risk))) {
    throw new Error("nothing was deployed yet. Review the plan's new warnings and changes, and deploy again");
  }
  return plan;
}

/**
 * Returns a plan's errors, warnings and deletions as texts that can be compared.
 * @param {Plan} plan
 */
function risksOf(plan) {
  const risks = [
    ...plan.notes.filter(({ level }) => level !== "info"),
    ...plan.delete_before,
    ...plan.delete_after,
  ];
  return risks.map((risk) => JSON.stringify(risk));
}

/** @param {{ object: Json }} step */
async function pathTo({ object: { apiVersion, kind, metadata } }) {
  return pathOf(await findKind(groupOf(apiVersion), kind), metadata.namespace, metadata.name);
}

/**
 * @param {PlanStep} step
 * @param {boolean} [isDryRun]
 */
async function write(step, isDryRun) {
  const path = await pathTo(step);
  if (step.verb !== "delete") {
    const query = { ...APPLY, dryRun: isDryRun && "All" };
    await call(path, { method: "PATCH", type: "application/apply-patch+yaml", body: step.object, query });
    if (step.patch && !isDryRun) await merge(path, step.patch);
    return;
  }
  // In the foreground, an object stays until its pods are gone. The uid spares a new object of the same name.
  const options = { propagationPolicy: "Foreground", preconditions: { uid: step.object.metadata.uid } };
  return call(path, { method: "DELETE", body: { ...options, dryRun: isDryRun ? ["All"] : undefined } }).catch(
    (error) => {
      if (!hasCode(error, 404)) throw error;
    },
  );
}

/** @param {PlanStep} step */
async function waitUntilGone(step) {
  const { kind, metadata } = step.object;
  const path = await pathTo(step);
  for (const began = performance.now(); performance.now() - began < GONE_MINUTES_MAX * 60_000; ) {
    const stored = await call(path).catch((error) => {
      if (error.isPassing) return step.object;
      if (!hasCode(error, 404)) throw error;
    });
    if (stored?.metadata.uid !== metadata.uid) return;
    await new Promise((done) => setTimeout(done, GONE_POLL_MS));
  }
  throw new Error(
    `the ${kind} ${metadata.name} has not stopped in ${GONE_MINUTES_MAX} minutes: open its page to see why`,
  );
}

/**
 * Deletes a workload, and waits until it and its pods are gone.
 * @param {ApiObject} object
 */
export async function deleteAndWait(object) {
  await write({ verb: "delete", object });
  await waitUntilGone({ verb: "delete", object });
}

/**
 * Carries out a plan. If the dry run refuses a step, nothing has changed but a new namespace. After any other
 * failure, a new plan continues where this one has stopped.
 * @param {Plan} plan
 * @param {(text: string) => void} report receives the progress
 */
export async function carryOut(plan, report) {
  const { namespaces = [], others = [] } = Object.groupBy(plan.apply, ({ object }) =>
    object.kind === "Namespace" ? "namespaces" : "others",
  );
  report("Checking…");
  // A dry run cannot try what goes into a namespace that does not exist.
  for (const step of namespaces) await write(step);
  const deleted = new Set(await Promise.all(plan.delete_before.map(pathTo)));
  for (const step of [...plan.delete_before, ...others, ...plan.delete_after]) {
    // An object that is deleted first cannot be tried as an update of the old one.
    if (step.verb === "delete" || !deleted.has(await pathTo(step))) await write(step, true);
  }
  for (const step of plan.delete_before) await write(step);
  for (const step of plan.delete_before) {
    report(`Waiting for ${step.object.metadata.name} to stop…`);
    await waitUntilGone(step);
  }
  report("Applying…");
  await send(others.flatMap((step) => step.patches_before ?? []));
  for (const step of [...others, ...plan.delete_after]) await write(step);
  await send(others.flatMap((step) => step.patches_after ?? []));
}

/** @param {{ object: Json, patch: Json }[]} patches */
async function send(patches) {
  for (const each of patches) {
    await merge(await pathTo(each), each.patch).catch((error) => {
      if (!hasCode(error, 404)) throw error;
    });
  }
}
