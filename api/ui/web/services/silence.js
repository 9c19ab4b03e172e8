// Finds the services that have stopped sending spans, in the time range or in the day before it.

import { scoped, selection, serviceText } from "../counts/scopes.js";
import { address } from "../lib/address.js";
import { ask } from "../lib/api.js";
import { element } from "../lib/dom.js";
import { dayAndTime, dayOf } from "../lib/format.js";
import { spanAddress } from "../lib/span.js";

/** @typedef {import("../counts/types.js").Series} Series */
/** @typedef {import("../counts/types.js").Statistics} Statistics */

const DAY_MS = 86_400_000;
/** A service is silent if it has missed so many calls, in a longer pause than any before. */
const MISSED_CALLS = 10;
/** The last trace is looked up for so many services. The others show the end of their last step. */
const MOST_SEARCHES = 10;

/**
 * The rows of the silent services, each with a link to its last trace. Those without spans in the range have no calls.
 * @param {Statistics} counts
 * @param {import("../counts/period.js").Period} period
 * @param {string[]} by
 * @param {AbortSignal} signal
 */
export async function silentServices(counts, period, by, signal) {
  const asked = new URLSearchParams({
    kind: "entry",
    step: "1h",
    limit: "2000",
    from: new Date(Math.max(0, period.from - DAY_MS)).toISOString(),
    to: period.range.from,
  });
  for (const [name, values] of Object.entries(scoped(by))) {
    for (const value of [values].flat()) asked.append(name, value ?? "");
  }
  /** @type {Statistics | null} */
  const before = counts.isCut
    ? null
    : await ask(address("/v1/services/statistics", asked), { signal }).catch(() => null);
  signal.throwIfAborted();
  const present = new Set(counts.series.map(serviceText));
  const stopped = counts.series.filter((row) => hasStopped(row, period.steps().ended));
  const gone = before?.series.filter((row) => !present.has(serviceText(row))) ?? [];
  const silent = [
    ...stopped.map((row) => ({ row, ...lastStep(row, counts, period.to) })),
    ...gone.map((row) => ({
      row: { ...row, calls: 0, errors: 0, steps: undefined },
      ...lastStep(row, before ?? counts, period.from),
    })),
  ];
  lookUp(silent.slice(0, MOST_SEARCHES), signal);
  return new Map(silent.map(({ row, link }) => [row, link]));
}

/**
 * @param {Series} row
 * @param {number} ended the number of steps that are over
 */
function hasStopped({ calls, steps }, ended) {
  const busy = steps?.calls.flatMap((count, at) => (count > 0 ? [at] : [])) ?? [];
  const last = busy[busy.length - 1];
  const [pause, longest] = [
    ended - last - 1,
    Math.max(0, ...busy.slice(1).map((at, step) => at - busy[step] - 1)),
  ];
  return pause > longest && (pause * calls) / (last - busy[0] + 1) >= MISSED_CALLS;
}

/**
 * @param {Series} row
 * @param {Statistics} counts
 * @param {number} latest
 */
function lastStep(row, { receipt, stepMs = 0 }, latest) {
  const start = Date.parse(receipt.from) + (row.steps?.calls.findLastIndex(Boolean) ?? 0) * stepMs;
  const [from, to] = [start - 60_000, Math.min(start + stepMs, latest)].map((at) =>
    new Date(at).toISOString(),
  );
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
    link: element(
      "a",
      { class: "error", href: address("/", search) },
      `no span since ${clock(to)}`,
    ),
  };
}

/**
 * @param {ReturnType<typeof lastStep>[]} silent
 * @param {AbortSignal} signal
 */
async function lookUp(silent, signal) {
  for (const { search, link } of silent) {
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
