// The aggregate call tree and the root operations, each with its figures before and after.

import { element, foreign, oneLine } from "../lib/dom.js";
import { duration, percent } from "../lib/format.js";

/** @typedef {import("./types.js").Row} Row */
/** @typedef {import("../lib/dom.js").Child} Child */

const NUMBER = new Intl.NumberFormat("en", { maximumSignificantDigits: 2 });
const INDENT_PIXELS = 12;
const MOST_INDENTED = 30;
const ABOUT_TREE =
  "The figures are means for one request, and the upper bar is the baseline. The last column is the part of the critical path in a row and in those folded into it, so it adds up to the difference of the first row.";

const time = (/** @type {number} */ ms) => duration(ms * 1e6);
const signed = (/** @type {number} */ ms) =>
  Math.abs(ms) < 0.05 ? "" : `${ms > 0 ? "+" : "−"}${time(Math.abs(ms))}`;

/**
 * @param {Row} row
 * @param {"totalMs" | "criticalMs"} field
 */
const rise = ({ before, after }, field) => (after?.[field] ?? 0) - (before?.[field] ?? 0);

/** @param {Row[]} rows */
export function callTree(rows) {
  if (rows.length === 0) return [];
  const parents = rows.map(({ depth }, at) =>
    rows
      .slice(0, at)
      .map((row) => row.depth)
      .lastIndexOf(depth - 1),
  );
  const open = new Set([0]);
  for (let at = rows.length - 1; at > 0; at -= 1) {
    if (rows[at].isCause || open.has(at)) open.add(parents[at]);
  }
  const most = Math.max(
    ...rows.flatMap(({ before, after }) => [before?.totalMs ?? 0, after?.totalMs ?? 0]),
  );
  const lines = rows.map((row, at) => {
    const click = () => {
      if (!open.delete(at)) open.add(at);
      fold();
    };
    const button = {
      type: "button",
      class: "twist",
      "aria-label": `Calls of ${oneLine(row.operation)}`,
      click,
    };
    return callLine(
      row,
      parents[at + 1] === at ? element("button", button) : element("span", { class: "twist" }),
      most,
    );
  });
  const fold = () => {
    for (const [at, line] of lines.entries()) {
      line.hidden = at > 0 && (lines[parents[at]].hidden || !open.has(parents[at]));
      line.querySelector("button")?.setAttribute("aria-expanded", String(open.has(at)));
      line.querySelector("button")?.replaceChildren(open.has(at) ? "−" : "+");
    }
    const critical = rows.map((row) => rise(row, "criticalMs"));
    for (let at = rows.length - 1; at >= 0; at -= 1) {
      if (lines[at].hidden) critical[parents[at]] += critical[at];
      lines[at].lastElementChild?.replaceChildren(signed(critical[at]));
    }
  };
  fold();
  const titles = [
    "Operation",
    "Calls",
    "Failed",
    "Time",
    "Before and after",
    "Difference",
    "Critical path",
  ];
  return [
    ...table("Where the time went", titles, lines),
    element("p", { class: "note" }, ABOUT_TREE),
  ];
}

/**
 * @param {Row} row
 * @param {HTMLElement} twist
 * @param {number} most milliseconds of the longest bar
 */
function callLine(row, twist, most) {
  twist.style.marginInlineStart = `${INDENT_PIXELS * Math.min(row.depth, MOST_INDENTED)}px`;
  const peer = row.peer ? ` (${row.peer})` : "";
  const name = oneLine(row.isGap ? `hop to ${row.peer}` : `${row.service} ${row.operation}${peer}`);
  const bars = /** @type {const} */ (["before", "after"]).map((side) => {
    const bar = element("i", { class: side });
    bar.style.width = `${(100 * (row[side]?.totalMs ?? 0)) / most}%`;
    return bar;
  });
  return line(
    [
      twist,
      novelty(row),
      row.isCause ? element("b", { class: "error" }, "cause ") : null,
      element("span", { title: name }, foreign(name)),
    ],
    both(row, ({ calls }) => NUMBER.format(calls)),
    row.before?.errors || row.after?.errors
      ? both(row, ({ errors, calls }) => percent(errors / (calls || 1)))
      : "",
    both(row, ({ totalMs }) => time(totalMs)),
    element("div", { class: "bars" }, ...bars),
    signed(rise(row, "totalMs")),
    "",
  );
}

/**
 * @param {import("./types.js").Explanation["operations"]} operations
 * @param {(conditions: Record<string, string>) => string} narrowed the address of this page with other conditions
 */
export function operationTable(operations, narrowed) {
  const lines = operations.map((row) => {
    const { service, operation } = row;
    return line(
      [
        element(
          "a",
          { href: narrowed({ service, operation }) },
          foreign(oneLine(`${service} ${operation}`)),
        ),
        novelty(row),
      ],
      both(row, ({ rate }) => NUMBER.format(rate)),
      both(row, ({ errorShare }) => percent(errorShare)),
      both(row, ({ meanMs }) => time(meanMs)),
    );
  });
  return lines.length > 0
    ? table("Root operations", ["Operation", "Requests/s", "Failed", "Mean"], lines)
    : [];
}

/** @param {import("./types.js").Compared<unknown>} row */
function novelty({ before, after }) {
  return before && after ? null : element("b", {}, after ? " new " : " vanished ");
}

/**
 * @template Figures
 * @param {import("./types.js").Compared<Figures>} row
 * @param {(figures: Figures) => string} text
 */
function both({ before, after }, text) {
  return [...new Set([before, after].map((side) => (side ? text(side) : "–")))].join(" → ");
}

/**
 * @param {Child[]} name
 * @param {...Child} cells
 */
function line(name, ...cells) {
  return element(
    "tr",
    {},
    element("th", { scope: "row" }, ...name),
    ...cells.map((cell) => element("td", { class: "number" }, cell)),
  );
}

/**
 * @param {string} title
 * @param {string[]} columns
 * @param {HTMLElement[]} lines
 */
function table(title, columns, lines) {
  const titles = columns.map((text, at) =>
    element("th", { scope: "col", class: at > 0 && "number" }, text),
  );
  const whole = element(
    "table",
    {},
    element("thead", {}, element("tr", {}, ...titles)),
    element("tbody", {}, ...lines),
  );
  return [
    element("h2", {}, title),
    element("div", { class: "scroll", role: "region", "aria-label": title, tabindex: 0 }, whole),
  ];
}
