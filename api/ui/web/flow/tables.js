// The two tables of a flow: its traces with their bars, and its handovers.

import { address } from "../lib/address.js";
import { element, foreign, oneLine } from "../lib/dom.js";
import { count, duration } from "../lib/format.js";
import { placeLinks, serviceLink } from "../lib/links.js";
import { guessedRoot } from "../lib/root.js";
import { around } from "../trace/range.js";

/** @typedef {import("./layout.js").Row} Row */
/** @typedef {import("./layout.js").Wait} Wait */
/** @typedef {import("../time/scale.js").Scale} Scale */

/**
 * @param {{ rows: Row[], waits: Wait[] }} layout
 * @param {Scale} scale
 */
export function traceRows({ rows, waits }, scale) {
  const tracks = rows.map(() => element("div", { class: "track" }));
  for (const wait of waits) {
    // The row further from the requested trace has the wait, so that those of a batch do not cover each other.
    const row = rows[wait.fromRow].trace.distance < 0 ? wait.fromRow : wait.toRow;
    tracks[row].append(...waitLines(wait, row, scale));
  }
  return rows.map(({ trace, bar }, row) => {
    if (bar) {
      const drawn = element("i", { class: `bar ${trace.state}` });
      drawn.classList.toggle("failed", Boolean(trace.errorCount));
      scale.position(drawn, bar.from, bar.to);
      tracks[row].prepend(drawn);
    }
    return element(
      "tr",
      { "aria-current": trace.distance === 0 && "true" },
      heading(trace),
      element("td", { class: "soft" }, place(trace)),
      element("td", { class: trace.state === "kept" ? "soft" : null }, trace.state),
      element("td", { class: "number soft" }, bar ? duration(bar.from) : ""),
      element("td", { class: "number" }, bar ? duration(bar.to - bar.from) : ""),
      element("td", { class: "drawn" }, tracks[row]),
    );
  });
}

/**
 * @param {string} traceId
 * @param {string} [span] the one to select
 */
function idLink(traceId, span) {
  const href = address(`/trace/${traceId}`, { span });
  return element("a", { href, class: "value", title: "Open the trace" }, traceId.slice(0, 8));
}

/** @param {import("./types.js").FlowTrace} trace */
function heading(trace) {
  const { traceId, rootService, rootOperation = "", rootIsGuessed, errorCount } = trace;
  return element(
    "th",
    { scope: "row", title: rootService && oneLine(`${rootService} ${rootOperation}`) },
    idLink(traceId),
    " ",
    errorCount ? element("span", { class: "error" }, "✗ ") : null,
    ...(rootIsGuessed ? [guessedRoot(), " "] : []),
    ...(rootService ? around(trace, placeLinks(rootService, rootOperation)) : []),
  );
}

/**
 * The distance from the requested trace, as a link to the flow around the other one.
 * @param {import("./types.js").FlowTrace} trace
 */
function place({ traceId, distance, state }) {
  if (distance === 0) return "this trace";
  const text = `${count(Math.abs(distance))} ${distance < 0 ? "before" : "after"}`;
  if (state === "absent") return text;
  const title = "Show the flow around this trace";
  return element("a", { href: address(`/flow/${traceId}`), title }, text);
}

/**
 * A line along one of the two rows of a wait, and a line from there to the other row.
 * @param {Wait} wait
 * @param {number} row
 * @param {Scale} scale
 */
function waitLines({ from, to, fromRow, toRow }, row, scale) {
  const along = element("i", { class: fromRow === toRow ? "wait inner" : "wait" });
  scale.position(along, from, to);
  if (fromRow === toRow) return [along];
  const [other, time] = row === toRow ? [fromRow, from] : [toRow, to];
  const across = element("i", { class: other < row ? "across" : "across down" });
  scale.position(across, time, time);
  across.style.setProperty("--rows", String(Math.abs(other - row)));
  return [along, across];
}

/**
 * @param {import("./types.js").Handover} handover
 * @param {Map<string, import("./types.js").FlowTrace>} traces by id
 */
export function handoverRow({ from, to, via, queue, waitMs }, traces) {
  const end = (/** @type {import("./types.js").End} */ { traceId, spanId, service }) => {
    const trace = traces.get(traceId);
    const lack = trace?.state === "absent" ? "absent trace" : "span not found";
    const [name] = service ? around(trace ?? {}, [serviceLink(service)]) : [lack];
    return element(
      "td",
      { title: service && oneLine(service) },
      idLink(traceId, spanId),
      " ",
      name,
    );
  };
  const name = queue ? oneLine(queue) : "";
  return element(
    "tr",
    {},
    end(from),
    end(to),
    element("td", { title: name || null }, foreign(name)),
    element("td", { class: "number" }, waitMs === null ? "unknown" : duration(waitMs * 1e6)),
    element("td", { class: "soft" }, via),
  );
}
