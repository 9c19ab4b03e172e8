// A table that is sorted by a click on a heading. Its order is a parameter of the page.

import { parameters, setParameters } from "../lib/address.js";
import { element, fill } from "../lib/dom.js";
import { growing } from "../search/series/parts.js";

/**
 * @template Row
 * @typedef {object} Column
 * @property {string} title
 * @property {(row: Row) => Node | string} cell
 * @property {string} [key] its name in the address, if it can be sorted
 * @property {(row: Row) => number} [value] of a column of numbers, which is sorted from the greatest at first
 * @property {(a: Row, b: Row) => number} [order] of a column of names
 * @property {(row: Row) => Element} [curve] stands beside the number
 */

/** Rows at first. More would make each key in the filter slow. */
const FIRST_ROWS = 100;

/**
 * @template Row
 * @param {string} label
 * @param {Column<Row>[]} columns the first names the row
 * @param {Row[]} rows the busiest first
 * @param {string} [parameter] holds the key of a column, after a minus if the order is descending
 * @param {string} [usual] its default
 */
export function sortedTable(label, columns, rows, parameter = "sort", usual = "-calls") {
  const body = element("tbody");
  const more = element("p");
  const headings = columns.map((column) => heading(column, () => sortBy(column)));
  const chosen = () => parameters().get(parameter) ?? usual;

  /** @param {Column<Row>} column */
  function sortBy({ key, value }) {
    const [first, second] = value ? [`-${key}`, `${key}`] : [`${key}`, `-${key}`];
    setParameters({ [parameter]: chosen() === first ? second : first });
    draw();
  }

  // The headings stay, so that the keyboard keeps its place.
  function draw() {
    const sign = chosen().startsWith("-") ? -1 : 1;
    const at = columns.findIndex(({ key }) => key === chosen().replace(/^-/, ""));
    for (const cell of headings) cell.removeAttribute("aria-sort");
    headings[at]?.setAttribute("aria-sort", sign < 0 ? "descending" : "ascending");
    const { value = () => 0, order } = columns[at] ?? {};
    const sorted = rows.toSorted((a, b) => sign * (order?.(a, b) ?? value(a) - value(b)));
    fill(body);
    const button = growing(body, sorted, (row) => line(columns, row), FIRST_ROWS);
    fill(more, button);
  }

  draw();
  const head = element("thead", {}, element("tr", {}, ...headings));
  const table = element("table", { class: "counts", "aria-label": label }, head, body);
  return element("div", {}, scrolling(label, table), more);
}

/**
 * @param {string} label
 * @param {HTMLElement} table
 */
function scrolling(label, table) {
  const attributes = { class: "scroll", tabindex: 0, role: "group", "aria-label": label };
  return element("div", attributes, table);
}

/**
 * @template Row
 * @param {Column<Row>} column
 * @param {() => void} click
 */
function heading({ title, key, value, curve }, click) {
  const content = key ? element("button", { type: "button", click }, title) : title;
  const style = value ? `number${curve ? " curved" : ""}` : null;
  return element("th", { scope: "col", class: style }, content);
}

/**
 * @template Row
 * @param {Column<Row>[]} columns
 * @param {Row} row
 */
function line(columns, row) {
  const cells = columns.map(({ cell, value, curve }, at) =>
    at === 0
      ? element("th", { scope: "row" }, cell(row))
      : element("td", { class: value ? "number" : null }, cell(row), curve?.(row)),
  );
  return element("tr", {}, ...cells);
}
