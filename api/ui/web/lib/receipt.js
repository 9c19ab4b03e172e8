// Sentences about the parts that are missing from a response, and those that come from archives.

import { dayOf, timeOfDay, ZONE } from "./format.js";

const STORE_UNCHECKED =
  "This node has not reached its cold store yet. If it runs from a backup, later hours may be missing.";
const DROPS_HAVE_EXPIRED =
  "dropped traces of this time are older than the recovery window, and are no longer known";

/**
 * @param {import("./types.js").Receipt} receipt
 * @returns {string | null} `null` when nothing is missing
 */
export function missing(receipt) {
  if (receipt.complete) {
    return receipt.storeUnchecked ? STORE_UNCHECKED : null;
  }
  const today = dayOf(Date.now());
  // A reason is given once, however many nodes and hours it applies to.
  const reasons = receipt.missing.map((part) => part.reason);
  if (reasons.length > 0 && reasons.every((reason) => reason === DROPS_HAVE_EXPIRED)) {
    return "Dropped traces older than the recovery window are no longer known.";
  }
  const distinct = receipt.missing.filter((_, at) => reasons.indexOf(reasons[at] ?? "") === at);
  const parts = distinct.slice(0, 3).map((part) => {
    const [from, to] = [part.from, part.to].map((at) => {
      const day = dayOf(at);
      return `${day === today ? "" : `${day} `}${timeOfDay(at).slice(0, 8)}`;
    });
    return `node ${part.node}, ${from} to ${to} ${ZONE}: ${part.reason}`;
  });
  const rest = receipt.missing.length - parts.length;
  const more = rest > 0 ? `; and ${rest} more` : "";
  return `Incomplete. ${parts.join("; ")}${more}.`;
}

/**
 * @param {import("./types.js").Receipt} receipt
 * @returns {string} a sentence with a leading space; empty when no archive was read
 */
export function fromArchives({ cold }) {
  return cold?.archives ? " Read from the cold tier." : "";
}
