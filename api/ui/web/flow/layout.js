// The rows of a flow, the times of its bars and waits, and the gaps that are worth folding.

import { nanosOf, stepText } from "../lib/format.js";
import { waitName } from "../time/scale.js";

/** @typedef {import("../time/scale.js").Window} Window */
/** @typedef {{ trace: import("./types.js").FlowTrace, bar: Window | null }} Row An absent trace has no bar. */
/** @typedef {Window & { fromRow: number, toRow: number, queue: string }} Wait */

/** More folds would leave too little room for the bars. */
const MAX_FOLDS = 8;
/** A gap is folded if it lasts this long, and half as long as all the time in which something runs, as in a trace. */
const LEAST_GAP_NANOS = 100e6;

/**
 * Times are nanoseconds since the start of the first trace.
 * @param {import("./types.js").Flow} flow
 */
export function layOut({ traces, handovers }) {
  const starts = traces.flatMap(({ startTime }) => (startTime ? [nanosOf(startTime)] : []));
  const zero = starts.sort((a, b) => Number(a - b))[0] ?? 0n;
  const since = (/** @type {string} */ instant) => Number(nanosOf(instant) - zero);
  /** @type {Row[]} */
  const rows = traces.map((trace) => {
    if (!trace.startTime) return { trace, bar: null };
    const from = since(trace.startTime);
    return { trace, bar: { from, to: from + Math.round((trace.durationMs ?? 0) * 1e6) } };
  });
  const rowOf = new Map(traces.map(({ traceId }, row) => [traceId, row]));
  /** @type {Map<string, Wait>} */
  const longest = new Map();
  for (const { from, to, queue, waitMs } of handovers) {
    const [fromRow, toRow] = [rowOf.get(from.traceId), rowOf.get(to.traceId)];
    if (fromRow === undefined || toRow === undefined || waitMs === null || !to.time) continue;
    const end = since(to.time);
    const wait = { from: end - Math.round(waitMs * 1e6), to: end, fromRow, toRow, queue };
    // A batch may join two traces hundreds of times, with lines that would cover each other.
    const pair = `${fromRow} ${toRow}`;
    const known = longest.get(pair);
    if (!known || length(wait) > length(known)) longest.set(pair, wait);
  }
  const waits = [...longest.values()];
  const bars = rows.flatMap(({ bar }) => bar ?? []);
  const extent = { from: 0, to: Math.max(0, ...bars.map(({ to }) => to)) };
  return { rows, waits, extent, gaps: longGaps(bars, waits, extent) };
}

/** @param {Window} window */
function length({ from, to }) {
  return to - from;
}

/**
 * A gap lies between two consecutive edges of bars and waits. Either no trace runs in it, or only traces that wait for
 * a queue of their own.
 * @param {Window[]} bars
 * @param {Wait[]} waits
 * @param {Window} extent
 * @returns {import("../time/scale.js").Gap[]}
 */
function longGaps(bars, waits, extent) {
  const inner = waits.filter(({ fromRow, toRow }) => fromRow === toRow);
  const edges = [...bars, ...inner].flatMap(({ from, to }) => [from, to]).sort((a, b) => a - b);
  const covering = (/** @type {Window} */ gap) => (/** @type {Window} */ one) =>
    one.from <= gap.from && one.to >= gap.to;
  const idle = edges
    .slice(1)
    .map((to, at) => ({ from: edges[at], to }))
    .filter((gap) => bars.filter(covering(gap)).length <= inner.filter(covering(gap)).length);
  const busy = idle.reduce((rest, gap) => rest - length(gap), length(extent));
  return idle
    .filter((gap) => length(gap) >= Math.max(LEAST_GAP_NANOS, busy / 2))
    .sort((a, b) => length(b) - length(a))
    .slice(0, MAX_FOLDS)
    .sort((a, b) => a.from - b.from)
    .map((gap) => ({ ...gap, name: gapName(gap, waits.filter(covering(gap))) }));
}

/**
 * A gap is named after a wait only if that is the only one, and about as long.
 * @param {Window} gap
 * @param {Wait[]} waits those that last through it
 */
function gapName(gap, waits) {
  const [wait] = waits;
  const isSame = waits.length === 1 && wait.queue && length(wait) < 1.1 * length(gap);
  return isSame ? waitName(length(wait), wait.queue) : `${stepText(length(gap) / 1e6)} folded`;
}
