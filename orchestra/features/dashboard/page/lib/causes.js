/** Finds the root causes in an explanation of the masters, which lists an object first and its causes last. */

/** @type {Partial<Record<State, number>>} The other states need no explanation. */
const SEVERITIES = { BAD: 2, FAILED: 2, BUSY: 1, LEAVING: 1 };

/**
 * Splits the steps of an explanation into three lists:
 *
 * - `causes`: the steps with the worst severity that no equally severe step explains;
 * - `effects`: the unhealthy steps that these explain, from the nearest to the object itself;
 * - `others`: the rest, in the original order. If nothing is wrong, these are all steps.
 * @param {Step[]} steps a tree in preorder, as in insight_v1.proto
 */
export function byCause(steps) {
  /** @type {Map<Step, Step[]>} */
  const ancestors = new Map();
  /** @type {Step[]} */
  let path = [];
  for (const step of steps) {
    path = path.filter((each) => (each.depth ?? 0) < (step.depth ?? 0));
    ancestors.set(step, path);
    path = [...path, step];
  }
  /** @param {Step} step */
  const severity = (step) => {
    if (step.isEvidence) return 0;
    // A container that is merely slow to start is still the reason why its pod counts as broken.
    const pod = step.container ? ancestors.get(step)?.at(-1) : undefined;
    return Math.max(SEVERITIES[step.state] ?? 0, SEVERITIES[(pod ?? step).state] ?? 0);
  };
  const worst = Math.max(1, ...steps.map(severity));
  const severe = steps.filter((step) => severity(step) === worst);
  const explained = new Set(severe.flatMap((step) => ancestors.get(step) ?? []));
  const causes = severe.filter((step) => !explained.has(step));
  const effects = steps
    .filter((step) => explained.has(step) && severity(step))
    .sort((one, other) => (other.depth ?? 0) - (one.depth ?? 0));
  const others = steps.filter((step) => !causes.includes(step) && !effects.includes(step));
  return { causes, effects, others };
}
