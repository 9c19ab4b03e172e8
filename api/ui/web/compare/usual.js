// Chooses the usual trace of an operation.

/** @typedef {import("../lib/types.js").FoundTrace} FoundTrace */

/** @param {FoundTrace} trace */
export const isHealthy = ({ errorCount, state }) => errorCount === 0 && state !== "open";

/**
 * The trace of median duration among all that were received. Tail sampling favours slow traces, so one that was kept
 * with the probability 0.05 counts as 20. Linked traces have the probability 0, and count only if there are no others.
 * @param {FoundTrace[]} traces
 * @returns {FoundTrace | undefined}
 */
export function usualTrace(traces) {
  const sampled = traces.filter((trace) => trace.probability > 0);
  const sorted = (sampled.length > 0 ? sampled : traces).toSorted(
    (a, b) => a.durationMs - b.durationMs,
  );
  const weight = (/** @type {FoundTrace} */ trace) => 1 / (trace.probability || 1);
  let rest = sorted.reduce((sum, trace) => sum + weight(trace), 0) / 2;
  return sorted.find((trace) => {
    rest -= weight(trace);
    return rest <= 0;
  });
}
