// The table of traces.

import { byId, element, foreign, oneLine } from "../lib/dom.js";
import { dayOf, timeOfDay } from "../lib/format.js";
import { isLinked } from "../lib/linked.js";
import { placeLinks } from "../lib/links.js";
import { guessedRoot } from "../lib/root.js";
import { spanAddress } from "../lib/span.js";
import { linkedRow, spanSets, took } from "./spans.js";

/** @typedef {import("../lib/types.js").FoundTrace} FoundTrace */

/** The most that a node reads. */
const MAX_COLUMNS = 8;

/**
 * @typedef {object} Options
 * @property {number} longestMs the duration of a full bar
 * @property {boolean} isLive whether to show the decision on each trace
 * @property {boolean} [isDated] whether to show dates
 * @property {boolean} hasSpans whether to list the matching spans
 * @property {string[]} columns the keys of further columns
 */

/**
 * @param {import("./main.js").SearchPage | null} page `null` in the live view, which has one order
 */
export function heading(page) {
  /** @type {(id: string, text: Node | string, click: () => void, label?: string) => Node | string} */
  const button = (id, text, click, label) =>
    page ? element("button", { id, type: "button", click, "aria-label": label }, text) : text;
  const { order = null, columns = [] } = page?.query ?? {};
  /** @type {(title: string, style: string, own: string | null) => HTMLElement} */
  const sorting = (title, style, own) =>
    element(
      "th",
      { class: style, "aria-sort": order === own && "descending" },
      button(`by-${style}`, title, () => page?.change({ order: own })),
    );
  const chosen = columns.map((key, at) => {
    const remove = () => page?.change({ columns: columns.toSpliced(at, 1) });
    return element(
      "th",
      {},
      button(`column-${at}`, `${oneLine(key)} ×`, remove, `Remove the column ${oneLine(key)}`),
    );
  });
  const add = async () => {
    const { pickKey } = await import("../groups/picker.js");
    pickKey("Add a column", (key) => page?.change({ columns: [...new Set([...columns, key])] }));
  };
  const adding =
    page && columns.length < MAX_COLUMNS ? button("add-column", "Add a column…", add) : null;
  const cells = [
    sorting("Start", "start", null),
    element("th", { class: "root" }, "Request"),
    sorting("Duration", "took", "slowest"),
    ...chosen,
    element("th", { class: "why" }, page ? "Failure" : "Decision", adding),
  ];
  return element("thead", {}, element("tr", {}, ...cells));
}

export const listedTraces = () => [...byId("list").querySelectorAll("tbody")];

/**
 * @param {FoundTrace[]} traces
 * @param {Options} options
 */
export function items(traces, options) {
  return traces.map((trace) =>
    element(
      "tbody",
      {},
      line(trace, options),
      ...(options.hasSpans ? spanSets(trace, options) : []),
    ),
  );
}

/**
 * @param {FoundTrace} trace
 * @param {Options} options
 */
function line(trace, { longestMs, isLive, isDated, columns }) {
  const day = isDated ? `${dayOf(trace.startTime).slice(5)} ` : "";
  const failed = trace.errorCount > 0;
  const href = spanAddress(trace.traceId, trace.failedIn?.spanId, trace.failedIn?.kind);
  const bar = element("i", { class: "bar", "aria-hidden": "true" });
  bar.style.width = `${Math.max(1, (100 * trace.durationMs) / (longestMs || 1))}%`;
  const root = element("td", { class: "root" });
  if (trace.rootService) {
    root.append(...placeLinks(trace.rootService, trace.rootOperation));
    if (trace.graphqlOperation)
      root.append(" ", element("b", {}, foreign(oneLine(trace.graphqlOperation))));
  } else if (!trace.cutBy) {
    root.append(element("span", { class: "soft" }, "root not received yet"));
  }
  if (trace.rootIsGuessed) root.prepend(guessedRoot(), " ");
  if (trace.cutBy) {
    root.prepend(element("span", { class: "soft" }, `cut by ${trace.cutBy.join(" and ")}`), " ");
  }
  const time = element(
    "time",
    { datetime: trace.startTime },
    `${day}${timeOfDay(trace.startTime)}`,
  );
  const values = columns.map((_, at) => {
    const text = trace.columns ? oneLine(trace.columns[at].join(", ") || "–") : "not read";
    return element("td", { title: text }, foreign(text));
  });
  return linkedRow(
    "trace",
    element(
      "a",
      { href, title: `Open the trace ${trace.traceId}` },
      element("span", { class: "error mark" }, failed ? "✗" : ""),
      time,
    ),
    root,
    took(trace.durationMs, bar),
    ...values,
    element("td", { class: "why" }, ...why(trace, isLive)),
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
    ...(text ? [message(text), " "] : []),
    "in ",
    ...placeLinks(place.service, place.operation),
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
  const traces = listedTraces();
  const at = traces.findIndex((trace) => trace.contains(document.activeElement));
  const next = at < 0 ? (by > 0 ? 0 : traces.length - 1) : at + by;
  traces[Math.min(Math.max(next, 0), traces.length - 1)]?.querySelector("a")?.focus();
}
