// Folds operations whose names differ by a number between dots, such as `resolve inbox.17.subject`, or by an id in a path.

/** @typedef {import("./types.js").Series} Series */

/** Addresses and versions stay, as in outlines, because no word follows their numbers. */
const NUMBER = /(?<=\.)\d+(?=(?:\.\d+)*\.[^\d.])|(?<=\/)(?:\d+|[\da-f-]{16,})(?=\/|$)/g;
/** This factor leads from the end of a bucket to its geometric middle. */
const BUCKET_MIDDLE = 2 ** (-1 / 8);

/**
 * @param {Series[]} series of one service, by operation and perhaps by version
 * @returns {Series[]} the busiest first
 */
export function folded(series) {
  const groups = grouped(series, ({ operation = "" }) => operation.split(NUMBER));
  const rows = groups.flatMap((same) =>
    same.every(({ operation }) => operation === same[0].operation)
      ? same
      : grouped(same, ({ version }) => version).map(sum),
  );
  return rows.sort((a, b) => b.calls - a.calls);
}

/**
 * @template Item
 * @param {Item[]} items
 * @param {(one: Item) => unknown} keyOf
 * @returns {Item[][]}
 */
export function grouped(items, keyOf) {
  const groups = new Map();
  for (const one of items) {
    const key = JSON.stringify(keyOf(one));
    if (!groups.has(key)) groups.set(key, []);
    groups.get(key).push(one);
  }
  return [...groups.values()];
}

/**
 * @param {Series[]} all
 * @returns {Series}
 */
export function sum(all) {
  /** @param {(one: Series) => number | undefined} value */
  const total = (value) => all.reduce((sum, one) => sum + (value(one) ?? 0), 0);
  const [{ operation = "", steps }] = all;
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
    operation: operation.replace(NUMBER, "{}"),
    aroundNumbers: operation.split(NUMBER),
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
