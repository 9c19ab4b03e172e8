// The matching spans of a trace in the list, with their fields, groups and aggregates.

import { element, foreign, oneLine } from "../lib/dom.js";
import { count, counted, duration, valueText } from "../lib/format.js";
import { spanAddress } from "../lib/span.js";

/** @typedef {import("../lib/types.js").FoundTrace} FoundTrace */
/** @typedef {import("../lib/types.js").SpanSet} SpanSet */

/** Sets of a trace that are listed at first. `by` can make one of each span. */
const FIRST_SETS = 3;
/** Fields that the rows of a span and of its trace show anyway. */
const IN_ROW = ["name", "duration", "traceDuration", "resource.service.name"];

/**
 * @param {FoundTrace} trace
 * @param {number} longestMs the duration of a full bar
 * @returns {HTMLElement[]}
 */
export function spanSets(trace, longestMs) {
  const sets = trace.spanSets ?? [];
  const draw = (/** @type {SpanSet} */ set) => spanSet(trace, set, longestMs);
  const first = sets.slice(0, FIRST_SETS).map(draw);
  if (sets.length <= FIRST_SETS) return first;
  const showRest = () => {
    const rest = sets.slice(FIRST_SETS).map(draw);
    more.replaceWith(...rest);
    rest[0].querySelector("a")?.focus();
  };
  const label = `Show ${counted(sets.length - FIRST_SETS, "more group")}`;
  const button = element("button", { type: "button", class: "action", click: showRest }, label);
  const more = element("div", { class: "set" }, element("p", { class: "about" }, button));
  return [...first, more];
}

/**
 * @param {FoundTrace} trace
 * @param {SpanSet} set
 * @param {number} longestMs
 */
function spanSet(trace, { matched, attributes, spans }, longestMs) {
  const values = pairs(Object.entries(attributes));
  const isWhole = matched === spans.length;
  const size = isWhole
    ? counted(matched, "span")
    : `${count(spans.length)} of ${count(matched)} spans`;
  const head =
    values.length > 0 || !isWhole ? element("p", { class: "about" }, ...values, size) : null;
  const rows = spans.map((span) => row(trace, span, longestMs));
  return element("div", { class: "set" }, head, ...rows);
}

/**
 * @param {FoundTrace} trace
 * @param {import("../lib/types.js").MatchedSpan} span
 * @param {number} longestMs
 */
function row(trace, span, longestMs) {
  const isFailed = span.status === "error";
  const part = (/** @type {number} */ ms) =>
    Math.min(Math.max((100 * ms) / (longestMs || 1), 0), 99);
  const offset = part(Date.parse(span.startTime) - Date.parse(trace.startTime));
  const bar = element("i", { class: "bar", "aria-hidden": "true" });
  bar.style.marginInlineStart = `${offset}%`;
  bar.style.width = `${Math.max(1, Math.min(part(span.durationMs), 100 - offset))}%`;
  const fields = Object.entries(span.fields).filter(
    ([name]) => !IN_ROW.includes(name) && !(name === "status" && isFailed),
  );
  return element(
    "a",
    { class: "row", href: spanAddress(trace.traceId, span.spanId) },
    element(
      "span",
      { class: "root" },
      isFailed ? element("span", { class: "error" }, "✗ ") : null,
      foreign(oneLine(span.service), "soft"),
      " ",
      foreign(oneLine(span.name)),
    ),
    element("span", { class: "took" }, duration(span.durationMs * 1e6)),
    element("span", { class: "track" }, bar),
    element("span", { class: "fields" }, ...pairs(fields)),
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
