// The attributes that distinguish the selected traces from the others.

import { byId, element, fill, foreign, oneLine, prose } from "../lib/dom.js";
import { count, counted, duration, percent, valueText } from "../lib/format.js";
import { serviceLink } from "../lib/links.js";
import { missing } from "../lib/receipt.js";
import { ENOUGH_TRACES, finding, folding, totals } from "./findings.js";

/** @typedef {import("./types.js").Difference} Difference */
/** @typedef {import("./types.js").Differences} Differences */
/** @typedef {import("./types.js").Narrow} Narrow */

/** The bars are short, so that statements and addresses have room. */
const BAR_PIXELS = 24;
/** With fewer traces on a side nothing is shown, and with fewer than the second number only stark differences are. */
const [LEAST_TRACES, FEW_TRACES] = [3, 10];

/** @type {[string, string][]} */
const CHOICES = [
  ["failed", "Failed"],
  ["outliers", "Slow"],
  ["all", "All"],
];

/**
 * @param {import("../lib/types.js").Distribution} distribution
 * @param {string} selected
 * @param {(selected: string) => void} select
 */
export function drawSelection(distribution, selected, select) {
  const { total, failures, tooFew } = totals(distribution);
  /** @type {Record<string, string>} */
  const texts = {
    failed: `${failures} failed of ${total}`,
    outliers: `Slow for their operation, among ${total}`,
    slow: `The slowest 5 % of ${total}, from ${duration(distribution.slowMs * 1e6)} on`,
    all: `${total} in all`,
  };
  byId("selection").textContent = tooFew ?? texts[selected] ?? `The marked part of ${total}`;
  fill(byId("uncounted"));
  noteGaps(distribution.receipt);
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
 * @param {string} choice of the selected traces
 * @param {Narrow} narrow
 * @param {(difference: Difference) => void} group
 */
export function drawDifferences(answer, choice, narrow, group) {
  const place = byId("differences");
  const note = element("p", { class: "soft" }, basis(answer, choice));
  noteGaps(answer.receipt);
  const fewest = Math.min(answer.selected.read, answer.others.read);
  if (answer.attributes.length === 0 || fewest < LEAST_TRACES) {
    const none =
      (answer.effectiveTraces ?? 0) < ENOUGH_TRACES
        ? "There are too few traces to compare. Try a longer time range, or “Dropped traces too”."
        : answer.operations.length > 1
          ? "No attribute sets these traces apart as a whole. Click on a root operation to compare it alone."
          : "No attribute sets these traces apart from the others.";
    fill(
      place,
      element("h3", { class: "head" }, "What differs"),
      answer.compared > 0 ? element("p", {}, none) : null,
      note,
    );
    return;
  }
  if (fewest < FEW_TRACES) note.append(" These are few, so a difference may be chance.");
  const number = element("span", { class: "soft" }, counted(answer.attributes.length, "value"));
  const head = element(
    "tr",
    {},
    element("th", { scope: "col" }, element("b", {}, "What differs"), " ", number),
    element("th", { scope: "col" }, "selected"),
    element("th", { scope: "col" }, "others"),
  );
  const rows = answer.attributes.flatMap((difference) => {
    const alike = (difference.alike ?? []).map((one) => row(one, narrow, group, null));
    for (const one of alike) one.classList.add("alike");
    return [row(difference, narrow, group, folding(alike, "alike")), ...alike];
  });
  const table = element("table", {}, element("thead", {}, head), element("tbody", {}, ...rows));
  fill(place, element("div", {}, table), note);
}

/** @param {import("../lib/types.js").Receipt} receipt whose lesser doubts stand below the results */
function noteGaps(receipt) {
  if (!receipt.complete) fill(byId("uncounted"), prose(missing(receipt) ?? ""));
}

/**
 * Says which traces were compared.
 * @param {Differences} answer
 * @param {string} choice
 */
function basis({ selected, others, compared, isEstimate, failures }, choice) {
  if (selected.traces === 0) return "";
  if (others.traces === 0 || (compared === 0 && others.read === 0)) {
    const further = [
      choice !== "failed" && failures.length > 0 && "“Failed”",
      choice !== "outliers" && choice !== "slow" && "“Slow”",
    ].filter(Boolean);
    const buttons = further.length > 0 ? `, or choose ${further.join(" or ")}` : "";
    return `These are all traces of their operations. To compare a part with the rest, drag over the chart${buttons}.`;
  }
  const read = `${count(selected.read)} selected and ${counted(others.read, "other trace")}`;
  const alone = 1 - compared / selected.traces;
  const rest = alone > 0 ? ` ${percent(alone)} of the selected had none to compare with.` : "";
  return `Compared ${isEstimate ? "a sample of " : ""}${read} of the same root operations.${rest}`;
}

/**
 * @param {Difference} difference
 * @param {Narrow} narrow
 * @param {(difference: Difference) => void} group
 * @param {HTMLElement | null} fold
 */
function row(difference, narrow, group, fold) {
  const { key, value, excerpt, isPart, query, service, selectedShare, otherShare } = difference;
  const [whole, shown] = [value, excerpt ?? value].map(
    (text) => `${oneLine(key)} ${isPart ? "has" : "="} ${oneLine(valueText(text))}`,
  );
  const name = finding(query, narrow, `Show only traces where ${whole}`, foreign(shown));
  const of =
    service && key !== "service.name"
      ? element("span", { class: "soft" }, " ", serviceLink(service))
      : null;
  return element(
    "tr",
    {},
    element(
      "td",
      {},
      element(
        "span",
        { class: "what" },
        name,
        of,
        fold,
        element(
          "button",
          {
            type: "button",
            class: "action fold",
            "aria-label": `Group by ${oneLine(key)}`,
            click: () => group(difference),
          },
          "Group by",
        ),
      ),
    ),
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
