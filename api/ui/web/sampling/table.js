// The tables and the links to examples that the parts of this page share.

import { address } from "../lib/address.js";
import { message } from "../lib/api.js";
import { element, prose } from "../lib/dom.js";
import { sentence } from "../lib/format.js";

/** @typedef {import("../lib/dom.js").Child} Child */

/**
 * @param {string} label
 * @param {string[]} titles
 * @param {(Child | Child[])[][]} rows the first cell names the row
 * @param {number} [figures] the number of columns after the first that hold figures
 */
export function table(label, titles, rows, figures = titles.length - 1) {
  const style = (/** @type {number} */ at) => (at > 0 && at <= figures ? "number" : null);
  const head = titles.map((title, at) => element("th", { scope: "col", class: style(at) }, title));
  const lines = rows.map(([name, ...cells]) =>
    element(
      "tr",
      {},
      element("th", { scope: "row" }, ...[name].flat()),
      ...cells.map((cell, at) => element("td", { class: style(at + 1) }, ...[cell].flat())),
    ),
  );
  return element(
    "div",
    { class: "scroll", tabindex: 0, role: "group", "aria-label": label },
    element(
      "table",
      { "aria-label": label },
      element("thead", {}, element("tr", {}, ...head)),
      element("tbody", {}, ...lines),
    ),
  );
}

/**
 * The links show the ends of the ids, because some SDKs begin all ids with the time or with zeros.
 * @param {string[]} ids
 * @param {...Child} more
 */
export function examples(ids, ...more) {
  const links = ids.map((id) =>
    element("a", { href: address(`/trace/${id}`), class: "value", title: id }, `…${id.slice(-8)}`),
  );
  return element("div", { class: "examples" }, ...links, ...more);
}

/** @param {unknown} error */
export function failure(error) {
  return element("p", { class: "error" }, prose(sentence(message(error))));
}
