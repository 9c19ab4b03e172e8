// Sentences about the parts that are missing from a response, and those that come from archives.

import { counted, dayOf, timeOfDay, ZONE } from "./format.js";

/**
 * @param {import("./types.js").Receipt} receipt
 * @returns {string | null} `null` when nothing is missing
 */
export function missing(receipt) {
  if (receipt.complete) return null;
  const today = dayOf(Date.now());
  const parts = receipt.missing.slice(0, 3).map((part) => {
    const [from, to] = [part.from, part.to].map((at) => {
      const day = dayOf(at);
      return `${day === today ? "" : `${day} `}${timeOfDay(at).slice(0, 8)}`;
    });
    return `node ${part.node}, ${from} to ${to} ${ZONE}: ${part.reason}`;
  });
  const more = receipt.missing.length > 3 ? `; and ${receipt.missing.length - 3} more` : "";
  return `Incomplete. ${parts.join("; ")}${more}.`;
}

/**
 * @param {import("./types.js").Receipt} receipt
 * @returns {string} a sentence with a leading space; empty when no archive was read
 */
export function fromArchives({ cold }) {
  return cold?.archives ? ` Read ${counted(cold.archives, "archive")} of the cold tier.` : "";
}
