// Failed calls that were made again. The node names only those whose last attempt has succeeded.

import { KINDS } from "../lib/span.js";

/** @typedef {import("./outline.js").Outline} Outline */

/**
 * A retry has the parent, name, callee, and path or statement of a call that has failed before it began.
 * @param {Outline} outline
 * @param {(row: number) => boolean} hasFailed
 */
export function findRetries(outline, hasFailed) {
  const { head, shape, start, duration } = outline;
  /** @type {Map<number, number>} Each retry with its number. */
  const numbers = new Map();
  const named = new Set(head.recovered?.filter((one) => one.attempts > 1).map(({ row }) => row));
  const retried = new Set([...named].filter((row) => !named.has(shape.parent[row])));
  /** @type {Map<string, number>} */
  const failed = new Map();
  for (let row = 0; row < outline.length && head.errorCount > 0; row += 1) {
    if (KINDS[outline.kind[row]] !== "client" || outline.folds.has(row)) continue;
    const path = outline.callLabel(row).replace(/^[^/ ]+\//, "");
    const call = `${shape.parent[row]} ${outline.name[row]} ${path}`;
    const last = failed.get(call) ?? -1;
    if (last >= 0 && start[last] + duration[last] <= start[row] && callSame(outline, last, row)) {
      retried.add(last);
      numbers.set(row, (numbers.get(last) ?? 0) + 1);
      failed.delete(call);
    }
    if (hasFailed(row)) failed.set(call, row);
  }
  return { numbers, retried };
}

/**
 * Whether two calls reach the same service, perhaps in different pods, or else have the same label.
 * @type {(outline: Outline, a: number, b: number) => boolean}
 */
function callSame(outline, a, b) {
  const { shape, service, kind } = outline;
  const areServed = [a, b].every(
    (row) => shape.parent[row + 1] === row && KINDS[kind[row + 1]] === "server",
  );
  if (areServed) return service[a + 1] === service[b + 1];
  return outline.callLabel(a) !== "" && outline.callLabel(a) === outline.callLabel(b);
}
