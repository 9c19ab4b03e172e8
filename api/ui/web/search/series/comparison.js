// The series of `compare`, as a table for each attribute. The attributes that differ most come first.

import { element, foreign, oneLine } from "../../lib/dom.js";
import { count, counted, valueText } from "../../lib/format.js";
import { share } from "../differences.js";
import { growing } from "./parts.js";

/** @typedef {import("../../lib/types.js").Series} Series */
/** @typedef {{ selection: number, baseline: number }} Counts */

/**
 * @typedef {object} Attribute
 * @property {string} name
 * @property {Map<string, Partial<Counts>>} values
 * @property {boolean} isCut whether it has more values than the answer
 */

const TYPE = "__meta_type";
const ERROR = "__meta_error";
/** Attributes that are shown at first, and most values of each. */
const FIRST_ATTRIBUTES = 12;
const FIRST_VALUES = 5;

/** @param {Series[]} series */
export function isComparison(series) {
  return series.some(({ labels }) => TYPE in labels);
}

/** @param {Series[]} series */
export function comparison(series) {
  const { attributes, totals } = collect(series);
  const tables = attributes.map((attribute) => ({ attribute, rows: rowsOf(attribute, totals) }));
  tables.sort((a, b) => (b.rows[0]?.difference ?? 0) - (a.rows[0]?.difference ?? 0));
  const list = element("div", { class: "comparison" });
  const more = growing(
    list,
    tables,
    ({ attribute, rows }) => table(attribute, rows),
    FIRST_ATTRIBUTES,
  );
  const sizes = `Shares of ${counted(Math.round(totals.selection), "selected span")} and of ${count(totals.baseline)} others.`;
  return [element("p", { class: "soft" }, sizes), list, more];
}

/**
 * Sums the samples of the whole range.
 * @param {Series[]} series
 */
function collect(series) {
  /** @type {Map<string, Attribute>} */
  const attributes = new Map();
  /** @type {Counts} */
  const totals = { selection: 0, baseline: 0 };
  for (const { labels, samples } of series) {
    const { [TYPE]: type, [ERROR]: error, ...rest } = labels;
    const [name, value] = Object.entries(rest)[0] ?? [];
    if (name === undefined) continue;
    const attribute = attributes.get(name) ?? { name, values: new Map(), isCut: false };
    attributes.set(name, attribute);
    attribute.isCut ||= error !== undefined;
    const sum = samples.reduce((all, sample) => all + sample.value, 0);
    if (type === "selection" || type === "baseline") {
      const text = valueText(value);
      const counts = attribute.values.get(text) ?? {};
      attribute.values.set(text, { ...counts, [type]: (counts[type] ?? 0) + sum });
    } else if (type === "selection_total" || type === "baseline_total") {
      // A total counts the spans that have the attribute, and each span has a name.
      const side = type === "selection_total" ? "selection" : "baseline";
      totals[side] = Math.max(totals[side], sum);
    }
  }
  return { attributes: [...attributes.values()].filter(({ values }) => values.size > 0), totals };
}

/**
 * @param {Attribute} attribute
 * @param {Counts} totals
 */
function rowsOf({ values, isCut }, totals) {
  // A value that is not among the most frequent ones of a side has an unknown share there.
  const part = (/** @type {number | undefined} */ spans, /** @type {number} */ total) =>
    spans === undefined && isCut ? null : (spans ?? 0) / (total || 1);
  const rows = [...values].map(([value, counts]) => {
    const [selected, other] = [
      part(counts.selection, totals.selection),
      part(counts.baseline, totals.baseline),
    ];
    return { value, selected, other, difference: (selected ?? 0) - (other ?? 0) };
  });
  return rows.sort((a, b) => b.difference - a.difference);
}

/**
 * @param {Attribute} attribute
 * @param {ReturnType<typeof rowsOf>} rows
 */
function table({ name, isCut }, rows) {
  const head = element(
    "tr",
    {},
    element("th", { scope: "col" }, element("b", {}, foreign(oneLine(name)))),
    ...["selected", "others"].map((side) => element("th", { scope: "col" }, side)),
  );
  const cell = (/** @type {number | null} */ part, /** @type {string} */ className) =>
    element(
      "td",
      {},
      part === null ? element("span", { class: "soft" }, "not in top") : share(part, className),
    );
  const body = element("tbody");
  const draw = (/** @type {(typeof rows)[number]} */ { value, selected, other }) =>
    element(
      "tr",
      {},
      element("td", { title: oneLine(value) }, foreign(oneLine(value))),
      cell(selected, "bar selected"),
      cell(other, "bar"),
    );
  const more = growing(body, rows, draw, FIRST_VALUES);
  const cut = isCut ? element("span", { class: "soft" }, "Only the most frequent values.") : null;
  return element("div", {}, element("table", {}, element("thead", {}, head), body), more, " ", cut);
}
