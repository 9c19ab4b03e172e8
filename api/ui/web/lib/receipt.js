// Sentences about the parts that are missing from a response.

import { timeOfDay } from "./format.js";

/**
 * @param {import("./types.js").Receipt} receipt
 * @returns {string | null} `null` when nothing is missing
 */
export function missing(receipt) {
  if (receipt.complete) return null;
  const parts = receipt.missing.slice(0, 3).map((part) => {
    const [from, to] = [part.from, part.to].map((at) => timeOfDay(at).slice(0, 8));
    return `node ${part.node}, ${from} to ${to} UTC: ${part.reason}`;
  });
  const more = receipt.missing.length > 3 ? `; and ${receipt.missing.length - 3} more` : "";
  return `Incomplete. ${parts.join("; ")}${more}.`;
}
