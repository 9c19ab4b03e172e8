// Folds operations whose names differ by a number between dots, such as `resolve inbox.17.subject`, or by an id in a path.

import { sum } from "./sum.js";

/** @typedef {import("./types.js").Series} Series */

/** Addresses and versions stay, as in outlines, because no word follows their numbers. */
const NUMBER = /(?<=\.)\d+(?=(?:\.\d+)*\.[^\d.])|(?<=\/)(?:\d+|[\da-f-]{16,})(?=\/|$)/g;

/**
 * @param {Series[]} series of one service, by operation and perhaps by version
 * @returns {Series[]} the busiest first
 */
export function folded(series) {
  const groups = grouped(series, ({ operation = "" }) => operation.split(NUMBER));
  const rows = groups.flatMap((same) =>
    same.every(({ operation }) => operation === same[0].operation)
      ? same
      : grouped(same, ({ version }) => version).map((all) => ({
          ...sum(all),
          operation: all[0].operation?.replace(NUMBER, "{}"),
          aroundNumbers: all[0].operation?.split(NUMBER),
        })),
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
