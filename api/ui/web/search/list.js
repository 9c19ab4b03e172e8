// The list of traces.

import { byId, element, foreign, oneLine } from "../lib/dom.js";
import { dayOf, duration, timeOfDay } from "../lib/format.js";
import { isLinked } from "../lib/linked.js";
import { guessedRoot } from "../lib/root.js";
import { spanAddress } from "../lib/span.js";
import { spanSets } from "./spans.js";

/** @typedef {import("../lib/types.js").FoundTrace} FoundTrace */

/**
 * @typedef {object} Options
 * @property {number} longestMs the duration of a full bar
 * @property {boolean} isLive whether to show the decision on each trace
 * @property {boolean} [isDated] whether to show dates
 * @property {boolean} hasSpans whether to list the matching spans
 */

/**
 * @param {FoundTrace[]} traces
 * @param {Options} options
 */
export function items(traces, options) {
  return traces.map((trace) =>
    element(
      "li",
      {},
      link(trace, options),
      ...(options.hasSpans ? spanSets(trace, options.longestMs) : []),
    ),
  );
}

/**
 * @param {FoundTrace} trace
 * @param {Options} options
 */
function link(trace, { longestMs, isLive, isDated }) {
  const day = isDated ? `${dayOf(trace.startTime).slice(5)} ` : "";
  const failed = trace.errorCount > 0;
  const href = spanAddress(trace.traceId, trace.failedIn?.spanId, trace.failedIn?.kind);
  const bar = element("i", { class: "bar", "aria-hidden": "true" });
  bar.style.width = `${Math.max(1, (100 * trace.durationMs) / (longestMs || 1))}%`;
  const root = element("span", { class: "root" });
  if (trace.rootService) {
    root.append(
      element("b", {}, foreign(oneLine(trace.rootService))),
      " ",
      foreign(oneLine(trace.rootOperation)),
    );
  } else if (!trace.cutBy) {
    root.append(element("span", { class: "soft" }, "root not received yet"));
  }
  if (trace.rootIsGuessed) root.prepend(guessedRoot(), " ");
  if (trace.cutBy) {
    root.prepend(element("span", { class: "soft" }, `cut by ${trace.cutBy.join(" and ")}`), " ");
  }
  return element(
    "a",
    { href, class: "row" },
    element("span", { class: "error mark" }, failed ? "✗" : ""),
    element(
      "time",
      { datetime: trace.startTime, title: `${trace.startTime}` },
      `${day}${timeOfDay(trace.startTime)}`,
    ),
    root,
    element("span", { class: "took" }, duration(trace.durationMs * 1e6)),
    element("span", { class: "track" }, bar),
    element("span", { class: "why" }, ...why(trace, isLive)),
  );
}

/**
 * @param {FoundTrace} trace
 * @param {boolean} isLive
 * @returns {(Node | string)[]}
 */
function why(trace, isLive) {
  if (isLinked(trace)) return ["kept: linked to a failed trace"];
  if (isLive || trace.state === "dropped") {
    if (trace.state === "open") return ["open"];
    const policy = trace.policy ? ` by ${oneLine(trace.policy)}` : "";
    return [`${trace.state}${policy}`];
  }
  const place = trace.failedIn;
  if (!place) return [];
  const text = place.description && oneLine(place.description);
  return [
    "in ",
    element("b", {}, foreign(oneLine(place.service))),
    " ",
    foreign(oneLine(place.operation)),
    ...(text ? [": ", message(text)] : []),
  ];
}

/**
 * The description of a failure. A long package of its exception would leave no room for the message.
 * @param {string} text
 */
function message(text) {
  const shown = text.replace(/^(?:\w+\.){2,}(?=[A-Z][\w$]*: )/, "");
  return element("span", { class: "message", title: text }, foreign(shown));
}

/**
 * Focuses the next or the previous trace of the list.
 * @param {number} by
 */
export function moveFocus(by) {
  const traces = [...byId("list").children];
  const at = traces.findIndex((trace) => trace.contains(document.activeElement));
  const next = at < 0 ? (by > 0 ? 0 : traces.length - 1) : at + by;
  traces[Math.min(Math.max(next, 0), traces.length - 1)]?.querySelector("a")?.focus();
}
