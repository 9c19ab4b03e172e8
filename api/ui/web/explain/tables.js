// The aggregate call tree and the root operations, each with its figures before and after.

import { element, foreign, oneLine } from "../lib/dom.js";
import { duration, percent } from "../lib/format.js";
import { placeLinks, serviceLink } from "../lib/links.js";

/** @typedef {import("./types.js").Row} Row */
/** @typedef {import("../lib/dom.js").Child} Child */

const NUMBER = new Intl.NumberFormat("en", { maximumSignificantDigits: 2 });
const INDENT_PIXELS = 12;
const MOST_INDENTED = 30;
/** Rows with this share of the request's time are unfolded. */
const NOTABLE_SHARE = 0.05;
const ABOUT_TREE =
  "The figures are means for one request. “Waited for” is the time on the critical path, with that of folded rows, so it adds up to the whole request.";

const time = (/** @type {number} */ ms) => duration(ms * 1e6);
const signed = (/** @type {number} */ ms) =>
  Math.abs(ms) < 0.05 ? "" : `${ms > 0 ? "+" : "−"}${time(Math.abs(ms))}`;

/** @param {Row[]} all */
export function callTree(all) {
  if (all.length === 0) return [];
  // Without a baseline, nothing is new.
  const rows = all[0].before ? all : all.map((row) => ({ ...row, before: row.after }));
  const notableMs = NOTABLE_SHARE * (rows[0].after?.totalMs ?? Infinity);
  const parents = rows.map(({ depth }, at) =>
    rows
      .slice(0, at)
      .map((row) => row.depth)
      .lastIndexOf(depth - 1),
  );
  const open = new Set([0]);
  for (let at = rows.length - 1; at > 0; at -= 1) {
    if (rows[at].isCause || (rows[at].after?.criticalMs ?? 0) > notableMs || open.has(at))
      open.add(parents[at]);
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
      all[0].before !== null,
    );
  });
  const fold = () => {
    for (const [at, line] of lines.entries()) {
      line.hidden = at > 0 && (lines[parents[at]].hidden || !open.has(parents[at]));
      line.querySelector("button")?.setAttribute("aria-expanded", String(open.has(at)));
      line.querySelector("button")?.replaceChildren(open.has(at) ? "−" : "+");
    }
    const critical = rows.map((row) => [row.before?.criticalMs ?? 0, row.after?.criticalMs ?? 0]);
    for (let at = rows.length - 1; at >= 0; at -= 1) {
      const [was, now] = critical[at];
      for (const side of lines[at].hidden ? [0, 1] : [])
        critical[parents[at]][side] += critical[at][side];
      const [waited, change] = [...lines[at].children].slice(-2);
      waited.replaceChildren(now < 0.05 ? "" : time(now));
      change.replaceChildren(signed(now - was));
    }
  };
  fold();
  const titles = [
    "Operation",
    "Calls",
    "Failed",
    "Time",
    all[0].before ? "Before and after" : "Time as a bar",
    "Waited for",
    "Change",
  ];
  return [
    ...table("Where the time goes", titles, lines),
    element("p", { class: "note" }, ABOUT_TREE),
  ];
}

/**
 * @param {Row} row
 * @param {HTMLElement} twist
 * @param {number} most milliseconds of the longest bar
 * @param {boolean} hasBaseline
 */
function callLine(row, twist, most, hasBaseline) {
  twist.style.marginInlineStart = `${INDENT_PIXELS * Math.min(row.depth, MOST_INDENTED)}px`;
  const verb = `${row.operation} `;
  const statement = row.statement?.slice(row.statement.startsWith(verb) ? verb.length : 0);
  const detail = statement ?? (row.peer && `(${row.peer})`);
  const name = row.isGap
    ? ["hop to ", serviceLink(row.peer ?? "")]
    : [...placeLinks(row.service, row.operation), detail && foreign(` ${oneLine(detail)}`, "soft")];
  const bars = /** @type {const} */ (["before", "after"]).map((side) => {
    const bar = element("i", { class: side, hidden: side === "before" && !hasBaseline });
    bar.style.width = `${(100 * (row[side]?.totalMs ?? 0)) / most}%`;
    return bar;
  });
  return line(
    [
      twist,
      novelty(row),
      row.isCause ? element("b", { class: "error" }, "cause ") : null,
      element("span", { title: detail && oneLine(detail) }, ...name),
    ],
    both(row, ({ calls }) => NUMBER.format(calls)),
    row.before?.errors || row.after?.errors
      ? both(row, ({ errors, calls }) => percent(errors / (calls || 1)))
      : "",
    both(row, ({ totalMs }) => time(totalMs)),
    element("div", { class: "bars" }, ...bars),
    "",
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
      [...placeLinks(service, operation), novelty(row)],
      both(row, ({ rate }) => NUMBER.format(rate)),
      both(row, ({ errorShare }) => percent(errorShare)),
      both(row, ({ meanMs }) => time(meanMs)),
      element("a", { href: narrowed({ service, operation }) }, "Only this"),
    );
  });
  return lines.length > 0
    ? table("Root operations", ["Operation", "Requests/s", "Failed", "Mean", "Explain"], lines)
    : [];
}

/** @param {import("./types.js").Compared<unknown>} row */
function novelty({ before, after }) {
  return before && after
    ? null
    : element("b", { class: !after && "vanished" }, after ? " new " : " vanished ");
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
    { class: "compared" },
    element("thead", {}, element("tr", {}, ...titles)),
    element("tbody", {}, ...lines),
  );
  return [
    element("h2", {}, title),
    element("div", { class: "scroll", role: "region", "aria-label": title, tabindex: 0 }, whole),
  ];
}
