// Finds the services that have stopped sending spans, in the time range or in the day before it.

import { grouped } from "../counts/folds.js";
import { scoped, selection, serviceText } from "../counts/scopes.js";
import { HOUR_MS } from "../counts/step.js";
import { address } from "../lib/address.js";
import { ask } from "../lib/api.js";
import { element } from "../lib/dom.js";
import { dayAndTime, dayOf } from "../lib/format.js";
import { spanAddress } from "../lib/span.js";

/** @typedef {import("../counts/types.js").Series} Series */
/** @typedef {import("../counts/types.js").Statistics} Statistics */
/** @typedef {{ row: Series, from: number, to: number, calls: number }} Step */

/** So long before its last span shows the usual rate and pauses of a service. A day would include the night. */
const USUAL_MS = 2 * HOUR_MS;
/** A service is silent if it has missed so many calls, in a longer pause than any before. */
const MISSED_CALLS = 10;
/** The last trace is looked up for so many services. The others show the end of their last step. */
const MOST_SEARCHES = 10;

/**
 * The rows of the services that are silent or have no calls in the range, each with a link to its last trace.
 * @param {Statistics} counts
 * @param {import("../counts/period.js").Period} period
 * @param {string[]} by
 * @param {AbortSignal} signal
 */
export async function idleServices(counts, period, by, signal) {
  // A node widens a range to whole hours if its steps are hours, so the last part is read in minutes.
  const hour = (Math.floor(period.from / HOUR_MS) - 1) * HOUR_MS;
  const earlier = counts.isCut
    ? []
    : [
        ...(await readSteps([hour - 23 * HOUR_MS, hour], "1h", by, signal)),
        ...(await readSteps([hour, period.from], "1m", by, signal)),
      ];
  signal.throwIfAborted();
  const end = Math.min(period.from + period.steps().ended * period.stepMs, period.to);
  const services = grouped([...earlier, ...busySteps(counts)], ({ row }) => serviceText(row));
  const idle = services.flatMap((steps) => {
    const last = steps[steps.length - 1];
    const [isSilent, isAbsent] = [hasStopped(steps, period.from, end), last.from < period.from];
    const row = isAbsent ? { ...last.row, calls: 0, errors: 0, steps: undefined } : last.row;
    return isSilent || isAbsent
      ? [{ row, isSilent, ...lastStep(last, isSilent ? "error" : "soft") }]
      : [];
  });
  idle.sort((a, b) => Number(b.isSilent) - Number(a.isSilent));
  lookUp(idle.slice(0, MOST_SEARCHES), signal);
  return new Map(idle.map((one) => [one.row, one]));
}

/**
 * The table stands without the earlier steps, so a failure only leaves them out.
 * @param {number[]} range
 * @param {string} step
 * @param {string[]} by
 * @param {AbortSignal} signal
 */
async function readSteps(range, step, by, signal) {
  const [from, to] = range.map((at) => new Date(Math.max(0, at)).toISOString());
  const asked = new URLSearchParams({ kind: "entry", limit: "2000", step, from, to });
  for (const [name, values] of Object.entries(scoped(by))) {
    for (const value of [values].flat()) asked.append(name, value ?? "");
  }
  const steps = await ask(address("/v1/services/statistics", asked), { signal }).then(
    busySteps,
    () => [],
  );
  // Minutes that are older than a day come as hours too.
  return steps.filter((one) => one.to <= range[1]);
}

/**
 * @param {Statistics} counts
 * @returns {Step[]} those with calls
 */
function busySteps({ series, receipt, stepMs = 0 }) {
  const [start, end] = [receipt.from, receipt.to].map(Date.parse);
  return series.flatMap((row) =>
    (row.steps?.calls ?? []).flatMap((calls, at) => {
      const from = start + at * stepMs;
      return calls > 0 ? [{ row, from, to: Math.min(from + stepMs, end), calls }] : [];
    }),
  );
}

/**
 * @param {Step[]} steps of one service, by time
 * @param {number} start of the range
 * @param {number} end of its last step that is over
 */
function hasStopped(steps, start, end) {
  const total = (/** @type {Step[]} */ some) => some.reduce((sum, { calls }) => sum + calls, 0);
  const last = steps[steps.length - 1].to;
  const usual = steps.filter(({ to }) => to > Math.min(start, last - USUAL_MS));
  const longest = Math.max(0, ...usual.slice(1).map(({ from }, at) => from - usual[at].to));
  const missed = ((end - last) * total(usual)) / (last - usual[0].from);
  // A few calls show no rate.
  return end - last > longest && Math.min(missed, total(steps)) >= MISSED_CALLS;
}

/**
 * @param {Step} step
 * @param {string} style
 */
function lastStep({ row, ...step }, style) {
  const [from, to] = [step.from - 60_000, step.to].map((at) => new Date(at).toISOString());
  const search = {
    service: row.service,
    ...selection(row),
    from,
    to,
    include: "dropped",
    selected: "all",
  };
  return {
    search,
    link: element("a", { class: style, href: address("/", search) }, `no span since ${clock(to)}`),
  };
}

/**
 * @param {ReturnType<typeof lastStep>[]} idle
 * @param {AbortSignal} signal
 */
async function lookUp(idle, signal) {
  for (const { search, link } of idle) {
    const path = address("/v1/traces/search", {
      ...search,
      limit: "1",
      spss: "100",
      hints: "false",
    });
    /** @type {import("../lib/types.js").SearchAnswer | null} */
    const found = await ask(path, { signal }).catch(() => null);
    const trace = found?.traces.at(0);
    const span = trace?.spanSets?.[0]?.spans
      .toSorted((a, b) => a.startTime.localeCompare(b.startTime))
      .at(-1);
    if (!trace || !span) continue;
    link.href = spanAddress(trace.traceId, span.spanId);
    link.textContent = `last ${found?.receipt.complete ? "" : "stored "}span at ${clock(span.startTime)}`;
  }
}

/** @param {string} instant */
function clock(instant) {
  return dayAndTime(instant).slice(dayOf(instant) === dayOf(Date.now()) ? 11 : 5, 19);
}
