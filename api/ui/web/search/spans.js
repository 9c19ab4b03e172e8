// The matching spans of a trace in the list, with their fields, groups and aggregates.

import { element, foreign, oneLine } from "../lib/dom.js";
import { count, counted, duration, valueText } from "../lib/format.js";
import { placeLinks } from "../lib/links.js";
import { spanAddress } from "../lib/span.js";

/** @typedef {import("../lib/types.js").FoundTrace} FoundTrace */
/** @typedef {import("../lib/types.js").SpanSet} SpanSet */

/** Sets of a trace that are listed at first. `by` can make one of each span. */
const FIRST_SETS = 3;
/** Fields that the rows of a span and of its trace show anyway. */
const IN_ROW = ["name", "duration", "traceDuration", "resource.service.name"];

/**
 * @param {FoundTrace} trace
 * @param {import("./list.js").Options} options
 * @returns {HTMLElement[]}
 */
export function spanSets(trace, options) {
  const sets = trace.spanSets ?? [];
  const draw = (/** @type {SpanSet} */ set) => spanSet(trace, set, options);
  const first = sets.slice(0, FIRST_SETS).flatMap(draw);
  if (sets.length <= FIRST_SETS) return first;
  const showRest = () => {
    const rest = sets.slice(FIRST_SETS).flatMap(draw);
    more.replaceWith(...rest);
    rest
      .find((one) => one.querySelector("a"))
      ?.querySelector("a")
      ?.focus();
  };
  const label = `Show ${counted(sets.length - FIRST_SETS, "more group")}`;
  const button = element("button", { type: "button", class: "action", click: showRest }, label);
  const more = about(options, button);
  return [...first, more];
}

/**
 * @param {FoundTrace} trace
 * @param {SpanSet} set
 * @param {import("./list.js").Options} options
 */
function spanSet(trace, { matched, attributes, spans }, options) {
  const values = pairs(Object.entries(attributes));
  const isWhole = matched === spans.length;
  const size = isWhole
    ? counted(matched, "span")
    : `${count(spans.length)} of ${count(matched)} spans`;
  const head = values.length > 0 || !isWhole ? [about(options, ...values, size)] : [];
  const rows = spans.map((span) => row(trace, span, options));
  return [...head, ...rows];
}

/**
 * @param {import("./list.js").Options} options
 * @param {...(Node | string)} children
 */
function about({ columns }, ...children) {
  return element(
    "tr",
    { class: "set" },
    element("td"),
    element("td", { class: "soft", colspan: 3 + columns.length }, ...children),
  );
}

/**
 * A row whose first link also takes the clicks on its plain text.
 * @param {string} style
 * @param {HTMLElement} link
 * @param {...HTMLElement} cells
 */
export function linkedRow(style, link, ...cells) {
  const click = (/** @type {Event} */ { target }) => {
    if (target instanceof Element && !target.closest("a") && !String(getSelection())) link.click();
  };
  return element(
    "tr",
    { class: `row ${style}`, click },
    element("td", { class: "start" }, link),
    ...cells,
  );
}

/**
 * @param {number} ms
 * @param {HTMLElement} bar
 */
export function took(ms, bar) {
  return element(
    "td",
    { class: "took" },
    duration(ms * 1e6),
    element("span", { class: "track" }, bar),
  );
}

/**
 * @param {FoundTrace} trace
 * @param {import("../lib/types.js").MatchedSpan} span
 * @param {import("./list.js").Options} options
 */
function row(trace, span, options) {
  const isFailed = span.status === "error";
  const part = (/** @type {number} */ ms) =>
    Math.min(Math.max((100 * ms) / (options.longestMs || 1), 0), 99);
  const offset = part(Date.parse(span.startTime) - Date.parse(trace.startTime));
  const bar = element("i", { class: "bar", "aria-hidden": "true" });
  bar.style.marginInlineStart = `${offset}%`;
  bar.style.width = `${Math.max(1, Math.min(part(span.durationMs), 100 - offset))}%`;
  const fields = Object.entries(span.fields).filter(
    ([name]) => !IN_ROW.includes(name) && !(name === "status" && isFailed),
  );
  const mark = element("span", { class: "error mark" }, isFailed ? "✗" : "");
  return linkedRow(
    "set",
    element("a", { href: spanAddress(trace.traceId, span.spanId) }, mark, "matching span"),
    element("td", { class: "root" }, ...placeLinks(span.service, span.name)),
    took(span.durationMs, bar),
    element("td", { class: "fields", colspan: 1 + options.columns.length }, ...pairs(fields)),
  );
}

/** @param {[string, import("../lib/types.js").Value | undefined][]} entries */
function pairs(entries) {
  return entries.flatMap(([name, value]) => [
    element(
      "span",
      { class: "pair", title: oneLine(valueText(value)) },
      foreign(oneLine(name), "soft"),
      " ",
      foreign(oneLine(valueText(value))),
    ),
    " ",
  ]);
}
