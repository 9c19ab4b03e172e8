// Says why a trace is kept or dropped. A decision tells nothing about other traces: its policy may have a limit or give
// each trace a chance of its own, and the tenant's budget lowers any chance.

import { oneLine } from "../lib/dom.js";
import { about, timeOfDay, zoneAt } from "../lib/format.js";
import { isLinked } from "../lib/linked.js";

/** @typedef {import("../lib/types.js").Decision} Decision */

/** @type {Record<string, string | undefined>} */
const TRIGGERS = {
  max_age: ", at the end of the longest wait",
  cap: ", because of its size",
  pressure: ", early for lack of memory",
  late_span: ", anew after a late span",
};

/**
 * @param {{ state: string, decision: Decision | null }} trace
 * @param {number | null} [errorEnd] the earliest end of a failed span, in milliseconds since 1970
 */
export function reason({ state, decision: made }, errorEnd = null) {
  if (!made) return "Still open: more spans may arrive before sampling keeps or drops it.";
  if (state === "dropped") {
    const end = made.recoverableUntil;
    const until = end && `${timeOfDay(end).slice(0, 5)} ${zoneAt(end)}`;
    const held = until ? ` Its spans are held until about ${until}.` : "";
    return `${dropped(made)} ${moment(made, errorEnd)}${held}`;
  }
  if (isLinked(made)) {
    return "Kept because it is linked to a trace that failed. It stands for no other traces, and estimates leave it out.";
  }
  if (made.policy === "(continued)") return "Kept because earlier spans of the trace were kept.";
  if (made.policy === "(unchecked)") {
    return "Kept as a precaution: it may continue a stored trace, and a node or the cold store could not be asked.";
  }
  if (made.trigger === "promoted") return "Kept because somebody asked for it.";
  const by = made.policy ? ` by policy “${oneLine(made.policy)}”` : "";
  return `Kept${by}${chance(made.probability)}. ${moment(made, errorEnd)}`;
}

/** @param {Decision} made */
function dropped({ policy, limitedBy }) {
  if (limitedBy === "kept_bytes_per_day")
    return "Dropped to stay within the tenant's daily budget.";
  if (limitedBy) return `Dropped: the limit of policy “${oneLine(limitedBy)}” was reached.`;
  return policy ? `Dropped by policy “${oneLine(policy)}”.` : "Dropped: no policy kept it.";
}

/**
 * A probability of 1 is not named, because limits that take no sample record it too.
 * @param {number} probability
 */
function chance(probability) {
  if (probability >= 1 || probability <= 0) return "";
  const share =
    probability > 0.1
      ? `${Math.min(99, Math.round(probability * 100))} %`
      : `1 in ${about(1 / probability)}`;
  return `, in a sample: this trace had a chance of about ${share}`;
}

/**
 * Spans carry no time of arrival, so an error is known to be late only if it ended after the decision.
 * @param {Decision} made
 * @param {number | null} errorEnd
 */
function moment({ decidedAt, policyVersion, trigger }, errorEnd) {
  const when = `${timeOfDay(decidedAt).slice(0, 8)} ${zoneAt(decidedAt)}${TRIGGERS[trigger] ?? ""}`;
  const text = `Version ${policyVersion} of the policies decided at ${when}, on the spans that had come by then.`;
  const isLate = errorEnd !== null && errorEnd > Date.parse(decidedAt) + 1;
  return isLate ? `${text} By its own clock, the first failed span ended later.` : text;
}
