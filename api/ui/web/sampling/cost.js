// The cost of the kept traces, by the values of a field and by attribute.

import { address, parameters, scope, setParameters } from "../lib/address.js";
import { ask, isAbort } from "../lib/api.js";
import { byId, element, fill, foreign, inputById, offer, oneLine, prose } from "../lib/dom.js";
import { count, percent, sentence, size, valueText } from "../lib/format.js";
import { missing } from "../lib/receipt.js";
import { offerScopes } from "../lib/scope.js";
import { failure, table } from "./table.js";

/** @typedef {import("../lib/types.js").Schemas} Schemas */
/** @typedef {Schemas["CostAmount"]} Amount */
/** @typedef {Schemas["CostResponse"]} Cost */

/** The first of each list is the default. */
const FIELDS = ["resource.service.name", "name", "kind", "status", "span.http.route"];
const RANGES = [
  ["1h", "hour"],
  ["6h", "6 hours"],
  ["24h", "24 hours"],
];

export function startCost() {
  const [by, last] = [inputById("by"), inputById("cost-last")];
  by.value = parameters().get("by") ?? FIELDS[0];
  fill(byId("fields"), ...FIELDS.map((value) => element("option", { value })));
  offer("cost-last", RANGES, parameters().get("last") ?? RANGES[0][0]);
  offerScopes();
  let running = new AbortController();
  const load = async () => {
    running.abort();
    running = new AbortController();
    const { signal } = running;
    const [byField, byKey] = [byId("cost-by-field"), byId("cost-by-key")];
    for (const place of [byField, byKey])
      fill(place, element("p", { class: "soft" }, "Adding up…"));
    // One after the other, because a tenant may run few queries at once.
    await draw(byField, { by: by.value.trim(), last: last.value }, signal);
    await draw(byKey, { by: "key", last: last.value }, signal);
  };
  const choose = (/** @type {Event} */ event) => {
    event.preventDefault();
    setParameters({ by: by.value.trim(), last: last.value });
    load();
  };
  byId("cost-choices").addEventListener("submit", choose);
  last.addEventListener("change", choose);
  load();
}

/**
 * @param {HTMLElement} place
 * @param {{ by: string, last: string }} question
 * @param {AbortSignal} signal
 */
async function draw(place, question, signal) {
  try {
    /** @type {Cost} */
    const cost = await ask(address("/v1/cost", { ...question, ...scope() }), { signal });
    const gap = missing(cost.receipt);
    fill(
      place,
      gap ? element("p", { class: "error" }, gap) : null,
      cost.rows.length > 0 ? costTable(cost) : element("p", {}, "Nothing was found in this time."),
      ...cost.hints.map((hint) => element("p", { class: "soft" }, prose(sentence(hint)))),
      ...(cost.dropRule ? advice(cost.dropRule) : []),
    );
  } catch (error) {
    if (!isAbort(error)) fill(place, failure(error));
  }
}

/** @param {Cost} cost */
function costTable({ by, rows, other, total }) {
  const isByKey = by === "key";
  /**
   * @param {import("../lib/dom.js").Child} name
   * @param {Amount} amount
   */
  const line = (name, { keptSpans, keptBytes, diskBytes, share }) => {
    const ofDisk = (/** @type {string} */ text) => (diskBytes > 0 ? text : soft("not known yet"));
    const part = isByKey ? ofDisk(percent(share)) : percent(share);
    return [name, part, size(keptBytes), ofDisk(size(diskBytes)), count(keptSpans)];
  };
  const soft = (/** @type {string} */ text) => element("i", { class: "soft" }, text);
  const lines = rows.map((row) =>
    line(
      row.value === null
        ? soft("spans without this field")
        : foreign(oneLine(valueText(row.value))),
      row,
    ),
  );
  if (other) lines.push(line(soft("all others"), other));
  lines.push(line(soft("all kept spans"), total));
  const name = isByKey ? "attribute" : oneLine(by);
  const share = isByKey ? "Share of disk" : "Share of bytes";
  const titles = [isByKey ? "Attribute" : name, share, "Bytes", "Disk (estimate)", "Spans"];
  return table(`Cost by ${name}`, titles, lines);
}

/** @param {string} rule */
function advice(rule) {
  return [
    element(
      "p",
      {},
      "If nobody needs the largest attribute that a rule can drop, add this line to the file of ",
      element("code", {}, "spandrel rules apply"),
      ":",
    ),
    element("pre", {}, foreign(rule)),
  ];
}
