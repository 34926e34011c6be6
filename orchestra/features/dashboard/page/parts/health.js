/** The one sentence that says whether all is well. */

import { useEffect } from "preact/hooks";
import { counted, sentence, timeOfDay, total } from "../lib/format.js";
import { Signal } from "../lib/signals.js";

/** @typedef {{ state: State, title: string, detail: string, isStale?: boolean }} Health */

/** The verdict of whichever view follows the cluster, for the frame around it. */
export const latestHealth = new Signal(/** @type {Health | undefined} */ (undefined));

/**
 * Returns the health of an overview, and publishes it in `latestHealth` for the page's frame.
 * @param {Parameters<typeof healthOf>} args
 */
export function useHealth(...args) {
  const health = healthOf(...args);
  useEffect(() => latestHealth.set(health), [JSON.stringify(health)]);
  return health;
}

/**
 * Evaluates an overview. The result is never WELL while anything is broken, in progress, or unknown.
 * @param {{ value?: import("../lib/overview.js").Overview, error?: Error }} stream
 * @param {string} namespace
 * @returns {Health | undefined}
 */
function healthOf({ value, error }, namespace) {
  if (error) {
    const since = value ? ` What you see is from ${timeOfDay(value.now)}.` : "";
    return { state: "IDLE", title: "Not connected", detail: sentence(error.message) + since, isStale: true };
  }
  if (!value) return undefined;
  const { nodes = {}, applications = {}, masters = [], problems = [], hidden = [] } = value.summary;
  const badMasters = masters.filter((master) => master.state === "BAD").length;
  /** @type {[string, number | undefined][]} */
  const counts = [
    ["master", badMasters],
    ["node", nodes.BAD],
    ["application", applications.BAD],
    ...Object.entries(value.summary.badRoutes ?? {}).sort(),
  ];
  const bad = counts.flatMap(([noun, count]) => (count ? [counted(count, noun)] : []));
  const unseen = ["nodes", "members"].some((each) => hidden.includes(each));
  const detail = unseen
    ? "Your roles show only a part of the cluster."
    : namespace && `In the namespace ${namespace}.`;
  if (bad.length) {
    const verb = bad.length === 1 && bad[0]?.startsWith("1 ") ? "needs" : "need";
    return { state: "BAD", title: `${new Intl.ListFormat("en").format(bad)} ${verb} attention`, detail };
  }
  if (problems.some((problem) => problem.state === "BAD")) {
    return { state: "BAD", title: "The cluster needs attention", detail };
  }
  if (hidden.includes("pods")) {
    const where = namespace ? `in ${namespace}` : "of all namespaces: choose one";
    return {
      state: "IDLE",
      title: "Nothing to show",
      detail: `Your roles do not let you list the pods ${where}.`,
    };
  }
  if (applications.BUSY) {
    const verb = applications.BUSY === 1 ? "is on its" : "are on their";
    return { state: "BUSY", title: `${counted(applications.BUSY, "application")} ${verb} way`, detail };
  }
  if (problems.length) {
    const warnings = counted(problems.length + (value.summary.moreProblems ?? 0), "warning");
    const title = `${total(applications) ? "Everything runs" : "Ready"}, with ${warnings}`;
    return { state: "BUSY", title, detail };
  }
  return { state: "WELL", title: "All is well", detail };
}
