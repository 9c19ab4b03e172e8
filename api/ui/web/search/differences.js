// The attributes that distinguish the selected traces from the others.

import { byId, element, fill, foreign, oneLine } from "../lib/dom.js";
import { about, count, counted, duration, percent } from "../lib/format.js";
import { missing } from "../lib/receipt.js";

/** @typedef {import("../lib/types.js").Difference} Difference */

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
    all: `All ${total}`,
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
 * @param {import("../lib/types.js").Differences | null} answer `null` if there is nothing to compare
 * @param {(difference: Difference) => void} add
 */
export function drawDifferences(answer, add) {
  const place = byId("differences");
  if (!answer) {
    fill(place);
    return;
  }
  if (answer.attributes.length === 0) {
    const text = answer.selected.read === 0 ? "" : "No attribute sets them apart from the others.";
    fill(place, element("p", { class: "soft" }, text));
    return;
  }
  const head = element(
    "tr",
    {},
    element("th", { scope: "col" }, "What differs"),
    element("th", { scope: "col" }, "selected"),
    element("th", { scope: "col" }, "others"),
  );
  const rows = answer.attributes.map((difference) => row(difference, add));
  fill(place, element("table", {}, element("thead", {}, head), element("tbody", {}, ...rows)));
}

/**
 * @param {Difference} difference
 * @param {(difference: Difference) => void} add
 */
function row(difference, add) {
  const { key, value, service, selectedShare, otherShare } = difference;
  const name = element(
    "button",
    {
      type: "button",
      class: "action",
      title: `Show only traces with ${key} = ${value}`,
      click: () => add(difference),
    },
    foreign(`${oneLine(key)} = ${oneLine(value)}`),
  );
  const of =
    service && key !== "service.name"
      ? element("span", { class: "soft" }, " ", foreign(oneLine(service)))
      : null;
  return element(
    "tr",
    {},
    element("td", {}, element("span", { class: "what" }, name, of)),
    element("td", {}, share(selectedShare, "bar selected")),
    element("td", {}, share(otherShare, "bar")),
  );
}

/**
 * @param {number} part
 * @param {string} className
 */
export function share(part, className) {
  const bar = element("i", { class: className, "aria-hidden": "true" });
  bar.style.width = `${Math.max(1, Math.round(60 * part))}px`;
  return element("span", { class: "share" }, bar, percent(part));
}
