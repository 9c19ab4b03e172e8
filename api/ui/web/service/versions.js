// Two versions of a service side by side: in total, and for each operation.

import { errorShare, errorsOf, millis } from "../counts/columns.js";
import { byName, nameOf, OTHER, versionText } from "../counts/names.js";
import { groupSearch, traceLinks } from "../counts/searches.js";
import { sortedTable } from "../counts/table.js";
import { parameters } from "../lib/address.js";
import { element, oneLine } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { operationPage } from "../lib/links.js";

/** @typedef {import("../counts/types.js").Series} Series */
/** @typedef {import("../counts/period.js").Period} Period */
/** @typedef {{ old: Series, new: Series }} Pair */
/** @typedef {{ operation: string, old?: Series, new?: Series }} Operation */
/** @typedef {import("../counts/table.js").Column<Operation>} Column */

const SIDES = /** @type {const} */ (["old", "new"]);
/** Each percentile may be 10 % off, so a smaller factor between two of them may be no change at all. */
const LEAST_FACTOR = 1.25;
/** Is added to both shares of errors, so that a stray error is no great change. */
const ERROR_BASE = 0.05;

const FACTOR = new Intl.NumberFormat("en", { maximumSignificantDigits: 2 });

/** @param {Series} series */
const textOf = (series) => versionText(series.version);

/**
 * The versions that the address names. Otherwise the new one is the last to appear, or the highest of those that
 * appeared together, and the old one is the busiest of the others.
 * @param {Series[]} versions the busiest first
 * @returns {Pair | null}
 */
export function pairOf(versions) {
  const real = versions.filter(({ version }) => version !== OTHER);
  const [old, chosen] = SIDES.map((side) =>
    real.find((series) => textOf(series) === parameters().get(side)),
  );
  const start = (/** @type {Series} */ { steps }) => steps?.calls.findIndex(Boolean) ?? 0;
  const newest = real.toSorted((a, b) => start(b) - start(a) || byName(textOf(b), textOf(a)));
  const later = chosen ?? newest.find((series) => series !== old);
  const earlier = old ?? real.find((series) => series !== later);
  return earlier && later ? { old: earlier, new: later } : null;
}

export class Comparison {
  /**
   * @param {Pair} pair
   * @param {Period} period
   * @param {boolean} areEntries whether only entry spans were counted
   */
  constructor(pair, period, areEntries) {
    this.pair = pair;
    this.period = period;
    this.areEntries = areEntries;
  }

  /**
   * @param {Series[]} versions
   * @param {(changes: Record<string, string>) => void} go
   */
  totals(versions, go) {
    const { pair } = this;
    /** @type {(title: string, cell: (series: Series) => Node | string, change?: Node) => HTMLElement} */
    const row = (title, cell, change) =>
      element(
        "tr",
        {},
        element("th", { scope: "row" }, title),
        ...SIDES.map((side) => element("td", { class: "number" }, cell(pair[side]))),
        element("td", { class: "number" }, change),
      );
    /** @type {(title: string, key: "meanMs" | "p50Ms" | "p95Ms" | "p99Ms") => HTMLElement} */
    const durations = (title, key) =>
      row(title, (series) => millis(series[key]), factor(pair.old[key], pair.new[key]));
    const head = element(
      "tr",
      {},
      element("td"),
      ...SIDES.map((side) =>
        element("th", { scope: "col", class: "number" }, this.choice(side, versions, go)),
      ),
      element("th", { scope: "col", class: "number" }, "Change"),
    );
    const body = element(
      "tbody",
      {},
      row("Calls", (series) => count(series.calls)),
      row("Errors", errorsOf, factor(errorShare(pair.old), errorShare(pair.new))),
      ...[durations("Mean", "meanMs"), durations("p50", "p50Ms")],
      ...[durations("p95", "p95Ms"), durations("p99", "p99Ms")],
      row("Traces", (series) => this.links(series, `${series.service} ${textOf(series)}`)),
    );
    const attributes = { class: "pair", "aria-label": "Old and new version" };
    return element("table", attributes, element("thead", {}, head), body);
  }

  /**
   * @param {"old" | "new"} side
   * @param {Series[]} versions
   * @param {(changes: Record<string, string>) => void} go
   */
  choice(side, versions, go) {
    const { pair } = this;
    const names = versions.map(textOf).filter((name) => name !== OTHER);
    const options = names.toSorted(byName).map((name) => {
      const selected = name === textOf(pair[side]);
      return element("option", { value: name, selected }, oneLine(name));
    });
    const change = () => go({ old: textOf(pair.old), new: textOf(pair.new), [side]: select.value });
    const title = side === "old" ? "Old" : "New";
    const attributes = { id: side, "aria-label": `${title} version`, change };
    const select = element("select", attributes, ...options);
    return element("label", {}, title, select);
  }

  /** @param {Series[]} series by operation and version, the busiest first */
  operations(series) {
    /** @type {Map<string, Operation>} */
    const rows = new Map();
    for (const one of series) {
      const { operation = "" } = one;
      for (const side of SIDES.filter((side) => this.pair[side].version === one.version)) {
        rows.set(operation, { operation, ...rows.get(operation), [side]: one });
      }
    }
    /** @type {Column[]} */
    const columns = [
      {
        key: "name",
        title: "Operation",
        order: (a, b) => byName(a.operation, b.operation),
        cell: ({ operation, old, new: now }) => {
          const name = (now ?? old)?.aroundNumbers?.join("…") ?? operation;
          const href = operationPage(this.pair.new.service, name);
          return nameOf(operation, operation === OTHER ? undefined : href);
        },
      },
      { key: "change", title: "Change", value: (row) => Math.max(...growth(row)), cell: changeOf },
      ...bothSides("errors", errorShare, errorsOf),
      ...bothSides(
        "p95",
        (one) => one.p95Ms,
        (one) => millis(one.p95Ms),
      ),
      {
        title: "New traces",
        cell: (row) => (row.new ? this.links(row.new, `${row.operation} ${textOf(row.new)}`) : "–"),
      },
    ];
    return sortedTable(
      "Operations of both versions",
      columns,
      [...rows.values()],
      "operations",
      "-change",
    );
  }

  /**
   * @param {Series} series
   * @param {string} subject
   */
  links(series, subject) {
    return traceLinks(groupSearch(series, this.areEntries), series, this.period, subject);
  }
}

/**
 * @param {string} name
 * @param {(series: Series) => number} value
 * @param {(series: Series) => Node | string} cell
 * @returns {Column[]}
 */
function bothSides(name, value, cell) {
  return SIDES.map((side) => ({
    key: `${side}-${name}`,
    title: `${side === "old" ? "Old" : "New"} ${name}`,
    value: (row) => (row[side] ? value(row[side]) : -1),
    cell: (row) => (row[side] ? cell(row[side]) : "–"),
  }));
}

/**
 * The factors by which the p95 and the errors have grown.
 * @param {Operation} operation
 */
function growth({ old, new: now }) {
  if (!old || !now) return [1, 1];
  return [
    now.p95Ms / old.p95Ms || 1,
    (errorShare(now) + ERROR_BASE) / (errorShare(old) + ERROR_BASE),
  ];
}

/** @param {Operation} operation */
function changeOf(operation) {
  const { old, new: now } = operation;
  if (!old || !now) return old ? "only old" : "only new";
  const [p95, errors] = growth(operation);
  const isOfErrors =
    Math.max(p95, errors) > LEAST_FACTOR ? errors > p95 : errors < 1 / LEAST_FACTOR;
  return isOfErrors
    ? factor(errorShare(old), errorShare(now), "errors ")
    : factor(old.p95Ms, now.p95Ms, "p95 ");
}

/**
 * The change of a figure that is better when it is lower.
 * @param {number} before
 * @param {number} after
 * @param {string} [label]
 */
function factor(before, after, label) {
  const isWorse = after > before * LEAST_FACTOR;
  if (!isWorse && before <= after * LEAST_FACTOR)
    return element("span", { class: "soft" }, "similar");
  const text =
    before === 0 ? "from 0" : after === 0 ? "to 0" : `× ${FACTOR.format(after / before)}`;
  return element("span", { class: isWorse ? "error failing" : null }, label, text);
}
