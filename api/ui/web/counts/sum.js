// Adds up the counts of several operations.

/** @typedef {import("./types.js").Series} Series */

/** This factor leads from the end of a bucket to its geometric middle. */
const BUCKET_MIDDLE = 2 ** (-1 / 8);

/**
 * @param {Series[]} all
 * @returns {Series}
 */
export function sum(all) {
  /** @param {(one: Series) => number | undefined} value */
  const total = (value) => all.reduce((sum, one) => sum + (value(one) ?? 0), 0);
  const [{ steps }] = all;
  const calls = total((one) => one.calls);
  const histogram = all.flatMap((one) => one.histogram).sort((a, b) => a.upToMs - b.upToMs);
  const [p50Ms, p95Ms, p99Ms] = [50, 95, 99].map((percent) => {
    let below = 0;
    const bucket = histogram.find((one) => {
      below += one.calls;
      return below * 100 >= calls * percent;
    });
    return (bucket?.upToMs ?? 0) * BUCKET_MIDDLE;
  });
  return {
    ...{ ...all[0], calls, histogram, p50Ms, p95Ms, p99Ms },
    errors: total((one) => one.errors),
    meanMs: total((one) => one.meanMs * one.calls) / calls,
    steps: steps && {
      calls: steps.calls.map((_, at) => total((one) => one.steps?.calls[at])),
      errors: steps.calls.map((_, at) => total((one) => one.steps?.errors[at])),
      // Steps have no histograms, and percentiles do not add up.
      p95Ms: [],
    },
  };
}
