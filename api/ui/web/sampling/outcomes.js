// The traces that each policy kept and dropped in the last hour.

import { address } from "../lib/address.js";
import { ask, message } from "../lib/api.js";
import { byId, element, fill, foreign, oneLine, prose } from "../lib/dom.js";
import { about, count, sentence } from "../lib/format.js";
import { LINKED_POLICY } from "../lib/linked.js";
import { missing } from "../lib/receipt.js";
import { examples, table } from "./table.js";

/** @typedef {import("../lib/types.js").Schemas} Schemas */
/** @typedef {Schemas["PolicyDrops"] & Partial<Schemas["PolicyOutcome"]>} Outcome */
/** @typedef {Schemas["OutcomesResponse"]} Outcomes */

export async function drawOutcomes() {
  try {
    /** @type {Outcomes} */
    const answer = await ask(address("/v1/sampling/outcomes"));
    const { policies, dropped, isEstimate } = answer;
    const number = isEstimate ? (/** @type {number} */ some) => `about ${about(some)}` : count;
    const kept = policies.reduce((sum, one) => sum + one.traces, 0);
    const traces = number(kept) === "1" ? "trace was" : "traces were";
    const text = `In the last hour ${number(kept)} ${traces} kept and ${number(dropped.traces)} dropped.`;
    fill(byId("summary"), [text, missing(answer.receipt)].filter(Boolean).join(" "));
    const titles = ["Policy", "Traces", "Spans", "Failed traces", "Examples"];
    const rows = [
      ...policies.map((one) => row(one, "kept by", number)),
      ...dropped.byPolicy.map((one) => row(one, "dropped by", number)),
    ];
    fill(byId("outcomes"), table("What each policy kept", titles, rows, 3));
    byId("linked").hidden = !policies.some(({ policy }) => policy === LINKED_POLICY);
  } catch (error) {
    fill(byId("summary"), element("span", { class: "error" }, prose(sentence(message(error)))));
  }
}

/**
 * @param {Outcome} outcome
 * @param {string} verb
 * @param {(number: number) => string} number
 */
function row({ policy, traces, spans, errors, examples: ids = [] }, verb, number) {
  const isDropped = verb === "dropped by";
  const unnamed = isDropped ? "dropped: no match, sampled out or over a limit" : "kept";
  const search = address("/", { include: "dropped", selected: "all", last: "1h" });
  return [
    policy ? [`${verb} `, foreign(oneLine(policy))] : unnamed,
    ...[traces, spans, errors].map((some) => (some === undefined ? "" : number(some))),
    examples(ids, isDropped ? element("a", { href: search }, "search them") : null),
  ];
}
