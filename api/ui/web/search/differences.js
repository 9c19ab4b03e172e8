// The attributes that distinguish the selected traces from the others.

import { byId, element, fill, foreign, oneLine } from "../lib/dom.js";
import { about, count, counted, duration, percent } from "../lib/format.js";
import { missing } from "../lib/receipt.js";
import { finding, folding } from "./findings.js";

/** @typedef {import("./types.js").Difference} Difference */
/** @typedef {import("./types.js").Differences} Differences */
/** @typedef {import("./types.js").Narrow} Narrow */

/** The bars are short, so that statements and addresses have room. */
const BAR_PIXELS = 24;

/** @type {[string, string][]} */
const CHOICES = [
  ["failed", "Failed"],
  ["slow", "Slowest 5 %"],
  ["all", "All"],
];

/**
 * @param {import("../lib/types.js").Distribution} distribution
 * @param {string} selected
 * @param {(selected: string) => void} select
 */
export function drawSelection(distribution, selected, select) {
  const { traces, failed, slowMs, isEstimate } = distribution;
  const total = isEstimate ? `about ${about(traces)} traces` : counted(traces, "trace");
  const failures = Number.isInteger(failed) ? count(failed) : `about ${about(failed)}`;
  /** @type {Record<string, string>} */
  const texts = {
    failed: `Selected: ${failures} failed of ${total}`,
    slow: `Selected: the slowest 5 % of ${total}, from ${duration(slowMs * 1e6)} on`,
    all: isEstimate ? `All: ${total}` : `All ${total}`,
  };
  byId("selection").textContent = texts[selected] ?? `Selected: a part of ${total}`;
  byId("uncounted").textContent = missing(distribution.receipt);
  const buttons = CHOICES.map(([value, label]) =>
    element(
      "button",
      { type: "button", "aria-pressed": String(value === selected), click: () => select(value) },
      label,
    ),
  );
  fill(byId("choices"), ...buttons);
}

/**
 * @param {Differences} answer
 * @param {Narrow} narrow
 */
export function drawDifferences(answer, narrow) {
  const place = byId("differences");
  const note = element("p", { class: "soft" }, basis(answer));
  byId("uncounted").textContent ||= missing(answer.receipt);
  if (answer.attributes.length === 0) {
    const none = element("p", {}, "No attribute sets them apart from the others.");
    fill(place, answer.compared > 0 ? none : null, note);
    return;
  }
  const number = element("span", { class: "soft" }, counted(answer.attributes.length, "value"));
  const head = element(
    "tr",
    {},
    element("th", { scope: "col" }, element("b", {}, "What differs"), " ", number),
    element("th", { scope: "col" }, "selected"),
    element("th", { scope: "col" }, "others"),
  );
  const rows = answer.attributes.flatMap((difference) => {
    const alike = (difference.alike ?? []).map((one) => row(one, narrow, null));
    for (const one of alike) one.classList.add("alike");
    return [row(difference, narrow, folding(alike, "alike")), ...alike];
  });
  const table = element("table", {}, element("thead", {}, head), element("tbody", {}, ...rows));
  fill(place, element("div", {}, table), note);
}

/**
 * Says which traces were compared.
 * @param {Differences} answer
 */
function basis({ selected, others, compared, isEstimate, othersQuery }) {
  if (selected.traces === 0) return "";
  if (others.traces === 0) return "All traces are selected, so there are none to compare with.";
  if (compared === 0) return "No other traces of their root operations were found to compare with.";
  const read = `${count(selected.read)} selected and ${counted(others.read, othersQuery ? "healthy trace" : "other trace")}`;
  const alone = 1 - compared / selected.traces;
  const rest = alone > 0 ? ` ${percent(alone)} of the selected had none to compare with.` : "";
  return `From ${isEstimate ? "a sample of " : ""}${read} of the same root operations.${rest}`;
}

/**
 * @param {Difference} difference
 * @param {Narrow} narrow
 * @param {HTMLElement | null} fold
 */
function row(difference, narrow, fold) {
  const { key, value, excerpt, isPart, query, service, selectedShare, otherShare } = difference;
  const [whole, shown] = [value, excerpt ?? value].map(
    (text) => `${oneLine(key)} ${isPart ? "has" : "="} ${oneLine(text)}`,
  );
  const name = finding(query, narrow, `Show only traces where ${whole}`, foreign(shown));
  const of =
    service && key !== "service.name"
      ? element("span", { class: "soft" }, " ", foreign(oneLine(service)))
      : null;
  return element(
    "tr",
    {},
    element("td", {}, element("span", { class: "what" }, name, of, fold)),
    element("td", {}, share(selectedShare, "bar selected", BAR_PIXELS)),
    element("td", {}, share(otherShare, "bar", BAR_PIXELS)),
  );
}

/**
 * @param {number} part
 * @param {string} className
 * @param {number} [pixels] the width of a full bar
 */
export function share(part, className, pixels = 60) {
  const bar = element("i", { class: className, "aria-hidden": "true" });
  bar.style.width = `${Math.max(1, Math.round(pixels * part))}px`;
  return element("span", { class: "share" }, bar, percent(part));
}
