// The causes beside the heat map: groups of failures, calls in a loop, and the root operations of the selected traces.

import { byId, element, fill, foreign, oneLine } from "../lib/dom.js";
import {
  about,
  count,
  counted,
  dayOf,
  duration,
  percent,
  timeOfDay,
  zoneAt,
} from "../lib/format.js";
import { operationPage, placeLinks, serviceLink } from "../lib/links.js";
import { spanAddress } from "../lib/span.js";
import { ENOUGH_TRACES, finding, folding, totals } from "./findings.js";

/** @typedef {import("./types.js").Narrow} Narrow */
/** @typedef {import("../lib/dom.js").Child} Child */

/** The entries that fit without scrolling, and how many of them loops get however many failures there are. */
const ENTRIES = 4;
const LOOP_ENTRIES = 1;

/**
 * @param {import("./types.js").Differences} answer
 * @param {import("../lib/types.js").Distribution} distribution
 * @param {string} selected
 * @param {Narrow} narrow
 */
export function drawCauses(answer, distribution, selected, narrow) {
  // Outliers are counted in the sample, and not by the nodes.
  const isEstimate = distribution.isEstimate || (selected === "outliers" && answer.isEstimate);
  const areFew = Boolean(totals(distribution).tooFew);
  const isExact = answer.failuresAreExact;
  // Policies often keep all failed traces beside a few others.
  const areRare = areFew && answer.selected.read < ENOUGH_TRACES;
  const failures = answer.failures.map((group) => failure(group, isExact, areRare, narrow));
  const loops = answer.repeats.map((call) => loop(call, narrow));
  // The further operations may include traces of the named ones.
  const hasFurther = answer.operations.some(({ service }) => !service);
  // Behind a caller that does not trace, no trace has a root.
  const rooted = answer.operations.filter((one) => !one.rootIsGuessed);
  const listed = rooted.length > 0 ? rooted : answer.operations;
  const rootless = answer.operations.reduce(
    (sum, one) => sum + (listed.includes(one) ? 0 : one.selected),
    0,
  );
  const roots = listed.map((one) => root(one, isEstimate || hasFurther, areFew, narrow));
  const shownLoops = Math.min(loops.length, LOOP_ENTRIES);
  const shownFailures = Math.min(failures.length, ENTRIES - shownLoops);
  const estimated = areFew ? "traces" : `about ${about(rootless)} traces`;
  const unrooted = isEstimate ? estimated : counted(rootless, "trace");
  const sample = `${areRare ? "found in" : "estimated from"} ${counted(answer.selected.read, "trace")}`;
  fill(
    byId("causes"),
    part("Failures", isExact ? "" : sample, failures, shownFailures),
    part("Repeated calls", "in any of the traces", loops, shownLoops),
    part(
      "Root operations",
      rootless > 0 ? `and ${unrooted} whose root has not arrived` : "",
      roots,
      ENTRIES - shownFailures - shownLoops,
    ),
  );
}

/**
 * @param {string} title
 * @param {string} note
 * @param {HTMLElement[]} entries
 * @param {number} shown
 */
function part(title, note, entries, shown) {
  if (entries.length === 0) return null;
  const head = element(
    "div",
    { class: "head" },
    element("h3", {}, title),
    element("span", { class: "soft" }, note),
    folding(entries.slice(shown), "more"),
  );
  return element("div", {}, head, element("ul", { "aria-label": title }, ...entries));
}

/**
 * @param {Child} amount
 * @param {HTMLElement} name
 * @param {...Child} details
 */
function entry(amount, name, ...details) {
  const text = element("div", {}, name, " ", element("p", { class: "soft" }, ...details));
  return element("li", {}, element("b", {}, amount), " ", text);
}

/**
 * @param {import("./types.js").ExampleSpan} span
 * @param {string} text
 */
function example({ traceId, spanId, kind }, text) {
  return element("a", { href: spanAddress(traceId, spanId, kind) }, text);
}

/**
 * @param {import("./types.js").FailureGroup} group
 * @param {boolean} isExact
 * @param {boolean} areFew whether the traces are too few for an estimate
 * @param {Narrow} narrow
 */
function failure(group, isExact, areFew, narrow) {
  const { traces, firstTime } = group;
  const text = oneLine(group.description || "Failed without a message");
  const day = dayOf(firstTime) === dayOf(Date.now()) ? "" : `${dayOf(firstTime)} `;
  const time = `${day}${timeOfDay(firstTime).slice(0, 8)} ${zoneAt(firstTime)}`;
  return entry(
    element(
      "span",
      { class: "error" },
      isExact ? count(traces) : areFew ? "✗" : `≈ ${about(traces)}`,
    ),
    finding(group.query, narrow, text, foreign(text)),
    "in ",
    ...placeLinks(group.service, group.operation),
    " · ",
    example(group.example, `first at ${time}`),
    isExact ? null : " or earlier",
  );
}

/**
 * @param {import("./types.js").RepeatedCall} call
 * @param {Narrow} narrow
 */
function loop(call, narrow) {
  const text = oneLine(call.statement || call.operation);
  const [own, whole] = [call.durationMs, call.traceDurationMs].map((ms) => duration(ms * 1e6));
  return entry(
    `${count(call.times)} ×`,
    // A loop fails nothing, so its traces are seldom among the selected ones.
    finding(call.query, (query) => narrow(query, "all"), text, foreign(text)),
    "by ",
    serviceLink(call.service),
    " for ",
    placeLinks(call.rootService, call.rootOperation)[2],
    " · ",
    example(call.example, `${own} of ${whole}`),
    ` · in ${count(call.foundIn)} of ${count(call.read)} traces examined`,
  );
}

/**
 * @param {import("./types.js").SelectedOperation} operation
 * @param {boolean} isEstimate
 * @param {boolean} areFew
 * @param {Narrow} narrow
 */
function root({ service, operation, selected, others, query }, isEstimate, areFew, narrow) {
  const text = service ? `${oneLine(service)} ${oneLine(operation)}` : "further operations";
  const all = selected + others;
  const total = isEstimate ? `about ${about(all)} traces` : counted(all, "trace");
  const name = finding(query, narrow, text, foreign(text));
  const charts = service && element("a", { href: operationPage(service, operation) }, "charts");
  if (areFew) return entry(null, name, charts);
  return entry(
    isEstimate ? `≈ ${about(selected)}` : count(selected),
    name,
    others === 0 ? "all of its traces" : `${percent(selected / all)} of ${total}`,
    service && " · ",
    charts,
  );
}
