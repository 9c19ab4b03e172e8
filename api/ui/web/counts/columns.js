// The columns that all tables of counts have: calls, errors and durations, with small curves if there are steps.

import { element } from "../lib/dom.js";
import { count, counted, duration } from "../lib/format.js";
import { amount } from "../search/series/scale.js";
import { byName, nameOf } from "./names.js";
import { groupSearch, traceLinks } from "./searches.js";
import { shape } from "./svg.js";

/** @typedef {import("./types.js").Figures} Figures */
/** @typedef {import("./types.js").Series} Series */
/** @typedef {import("./period.js").Period} Period */
/**
 * @template Row
 * @typedef {import("./table.js").Column<Row>} Column
 */

/** From this share of errors on, a row or an edge is marked. */
export const FAILING_SHARE = 0.01;
/** The least top of a curve of errors, so that one error in thousands of calls is no peak. */
const LEAST_ERROR_TOP = 0.05;
/** Pixels of a small curve. */
const [WIDTH, HEIGHT] = [72, 20];

const TWO_DIGITS = new Intl.NumberFormat("en", { maximumSignificantDigits: 2 });

/** @param {{ calls: number, errors: number }} figures */
export const errorShare = ({ errors, calls }) => errors / calls;

/** @param {number} milliseconds */
export const millis = (milliseconds) => duration(milliseconds * 1e6);

/**
 * Rounding never hides that some calls failed, or that some did not.
 * @param {number} share
 */
export function shareText(share) {
  if (share > 0 && share < 1e-4) return "< 0.01 %";
  return share > 0.99 && share < 1 ? "> 99 %" : `${TWO_DIGITS.format(share * 100)} %`;
}

/** @param {{ calls: number, errors: number }} figures */
export function errorsOf(figures) {
  const share = errorShare(figures);
  const title = `${count(figures.errors)} of ${counted(figures.calls, "call")}`;
  const style = share >= FAILING_SHARE ? "error failing" : null;
  return element("span", { class: style, title }, shareText(share));
}

/**
 * @param {Period} period
 * @returns {Column<Figures>[]}
 */
export function figureColumns(period) {
  /** @type {(name: "p50" | "p95" | "p99") => Column<Figures>} */
  const percentile = (name) => ({
    key: name,
    title: name,
    value: (row) => row[`${name}Ms`],
    cell: (row) => millis(row[`${name}Ms`]),
  });
  return [
    {
      key: "rate",
      title: "Rate",
      value: (row) => row.calls,
      cell: ({ calls }) => amount(Number((calls / period.seconds).toPrecision(2)), "perSecond"),
    },
    { key: "errors", title: "Errors", value: errorShare, cell: errorsOf },
    ...[percentile("p50"), percentile("p95"), percentile("p99")],
    { key: "calls", title: "Calls", value: (row) => row.calls, cell: (row) => count(row.calls) },
  ];
}

/**
 * The columns of a table of services, operations or versions.
 * @param {Period} period
 * @param {boolean} areEntries whether only entry spans were counted
 * @param {{ title: string, text: (row: Series) => string, href?: (row: Series) => string | undefined }} name the first column
 * @param {Series[]} [operations] the counts by operation, if a row has several
 * @returns {Column<Series>[]}
 */
export function seriesColumns(period, areEntries, { title, text, href }, operations = []) {
  /** @type {Record<string, (row: Series) => Element>} */
  const curves = {
    rate: (row) => curve(period.curves(row).rate),
    errors: (row) => curve(period.curves(row).errors, LEAST_ERROR_TOP),
    p95: (row) => curve(period.curves(row).p95),
  };
  return [
    {
      key: "name",
      title,
      order: (a, b) => byName(text(a), text(b)),
      cell: (row) => nameOf(text(row), href?.(row)),
    },
    ...figureColumns(period).map((column) => ({ ...column, curve: curves[column.key ?? ""] })),
    {
      title: "Traces",
      cell: (row) =>
        traceLinks(
          groupSearch(row, areEntries),
          row,
          period,
          text(row),
          operations.filter(({ service }) => service === row.service),
        ),
    },
  ];
}

/**
 * A line from 0 to the greatest value, which breaks where a step has none.
 * @param {Float64Array} values
 * @param {number} [leastTop]
 */
function curve(values, leastTop = Number.MIN_VALUE) {
  const top = Math.max(leastTop, ...values.filter(Number.isFinite));
  const parts = Array.from(values, (value, step) => {
    if (Number.isNaN(value)) return "";
    const x = ((step + 0.5) / values.length) * WIDTH;
    const point = `${x.toFixed(1)} ${(HEIGHT - 2 - (value / top) * (HEIGHT - 4)).toFixed(1)}`;
    // A line without length is a dot, so a value between two gaps shows too.
    return Number.isFinite(values[step - 1]) ? `L${point}` : `M${point}h0`;
  });
  const size = { class: "curve", width: WIDTH, height: HEIGHT, "aria-hidden": "true" };
  return shape("svg", size, shape("path", { d: parts.join("") }));
}
