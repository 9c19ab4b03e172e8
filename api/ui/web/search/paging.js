// Continues a search that has stopped early, and joins its pages into one answer.

import { address } from "../lib/address.js";
import { ask, isAbort } from "../lib/api.js";

/** @typedef {import("../lib/types.js").SearchAnswer} SearchAnswer */

/**
 * Asks for pages until the limit or the end of the range is reached. If a later request fails, it returns what it has,
 * with the cursor.
 * @param {URLSearchParams} first with a `limit`
 * @param {AbortSignal} signal
 * @param {(found: SearchAnswer, restBefore: string) => void} showProgress
 * @returns {Promise<SearchAnswer>}
 */
export async function searchToLimit(first, signal, showProgress) {
  const query = new URLSearchParams(first);
  /** @type {() => Promise<SearchAnswer>} */
  const askPage = () => ask(address("/v1/traces/search", query), { signal });
  let found = await askPage();
  while (found.restBefore && found.nextCursor && found.nextCursor !== query.get("cursor")) {
    const room = Number(first.get("limit")) - found.traces.length;
    if (room <= 0) return { ...found, receipt: upToCursor(found) };
    showProgress(found, found.restBefore);
    query.set("cursor", found.nextCursor);
    query.set("limit", String(room));
    try {
      found = joined(found, await askPage());
    } catch (error) {
      if (isAbort(error)) throw error;
      break;
    }
  }
  return found;
}

/**
 * The receipt without the missing parts that the next page covers. Times have a fixed length, so they compare as texts.
 * @param {SearchAnswer} found
 * @returns {import("../lib/types.js").Receipt}
 */
function upToCursor({ receipt, restBefore = "" }) {
  const missing = receipt.missing.filter(({ to }) => to > restBefore);
  const isCovered = missing.length === 0 && receipt.missing.length > 0;
  return { ...receipt, missing, complete: receipt.complete || isCovered };
}

/**
 * @param {SearchAnswer} found
 * @param {SearchAnswer} page
 * @returns {SearchAnswer}
 */
function joined(found, page) {
  const [earlier, later] = [upToCursor(found), page.receipt];
  // A trace that gains an earlier span moves to a later page.
  const known = new Set(found.traces.map(({ traceId }) => traceId));
  // The reasons for an empty result hold only while it is empty.
  const { hints = [], suggestions = [] } =
    known.size === 0 && page.traces.length > 0 ? page : found;
  return {
    ...page,
    hints,
    suggestions,
    traces: [...found.traces, ...page.traces.filter(({ traceId }) => !known.has(traceId))],
    receipt: {
      ...later,
      ...earlier,
      complete: earlier.complete && later.complete,
      missing: [...earlier.missing, ...later.missing],
      cold: later.cold ?? earlier.cold,
    },
  };
}
