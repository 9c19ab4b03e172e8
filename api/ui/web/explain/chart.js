// The durations around both periods, which are shaded and can be dragged.

import { markReleases } from "../counts/releases.js";
import { stepFor } from "../counts/step.js";
import { shape } from "../counts/svg.js";
import { address, scope } from "../lib/address.js";
import { ask } from "../lib/api.js";
import { byId, element, fill, foreign, oneLine } from "../lib/dom.js";
import { duration } from "../lib/format.js";
import { stamp } from "../search/series/scale.js";

/** @typedef {number[]} Range A start and an end in milliseconds. */
/** @typedef {Range[]} Times The baseline and the period. */
/** @typedef {{ at: number, ms: number | null }[]} Curve */

const STEPS = 120;
const SECOND_MS = 1000;
/** The share of the height that the curve may take. The names of the periods stand above it. */
const HEIGHT = 0.8;
/** The share of its length by which a key moves a period. */
const KEY_STEP = 0.1;

/**
 * @param {import("./types.js").Explanation} answer
 * @returns {Times}
 */
export function timesOf({ baseline, period }) {
  return [baseline, period].map(({ from, to }) => [Date.parse(from), Date.parse(to)]);
}

/**
 * @param {import("./types.js").Explanation} answer
 * @param {AbortSignal} signal
 * @param {(times: Times) => void} choose
 */
export async function drawChart(answer, signal, choose) {
  const [times, top] = [timesOf(answer), answer.tree.at(0)];
  // Counts do not know names with gaps, so the requests of the service stand in for them.
  const operation = top?.operation.includes("…") ? undefined : top?.operation;
  const spans = { service: top?.service, operation, kind: operation ? null : "entry", limit: "1" };
  const ranges = rangesAround(times);
  const curves = await Promise.all(ranges.map((range) => curveOf(spans, range, signal)));
  signal.throwIfAborted();
  const most = Math.max(0, ...curves.flat().map(({ ms }) => ms ?? 0));
  const name = foreign(oneLine(operation ?? top?.service ?? "the busiest service"));
  const scale = most > 0 ? `, from 0 to ${duration(most * 1e6)}` : ": no counts";
  fill(byId("chart-title"), "95th percentile of ", name, scale);
  const focused = byId("chart").querySelector(":focus")?.id;
  const panels = ranges.map((range, at) => {
    const bands = (ranges.length > 1 ? [at] : [0, 1]).map((side) =>
      band(times, side, range, choose),
    );
    const plot = element("div", { class: "plot" }, ...bands, line(curves[at], range, most));
    markReleases([plot], { from: range[0], to: range[1] });
    const ends = range.map((time) => element("span", {}, stamp(time).slice(0, 11)));
    return element("div", { class: "panel" }, plot, element("p", { class: "times" }, ...ends));
  });
  fill(byId("chart"), ...panels);
  if (focused) byId(focused).focus();
}

/**
 * One range for both periods, or one for each if they lie far apart.
 * @param {Times} times
 */
function rangesAround(times) {
  const whole = [Math.min(...times.flat()), Math.max(...times.flat())];
  const length = (/** @type {Range} */ [from, to]) => to - from;
  const areNear = length(whole) <= 3 * (length(times[0]) + length(times[1]));
  return (areNear ? [whole] : times).map(([from, to]) => {
    const margin = Math.ceil((to - from) / 2);
    return [Math.max(0, from - margin), Math.max(to, Math.min(to + margin, Date.now()))];
  });
}

/**
 * The answer stands without the curve, so a failure only leaves that empty.
 * @param {Record<string, string | null | undefined>} spans
 * @param {Range} range
 * @param {AbortSignal} signal
 * @returns {Promise<Curve>}
 */
async function curveOf(spans, range, signal) {
  const [from, to] = range.map((at) => new Date(at).toISOString());
  const path = address("/v1/services/statistics", {
    ...spans,
    ...scope(),
    from,
    to,
    step: stepFor(range[1] - range[0], STEPS),
  });
  /** @type {import("../counts/types.js").Statistics | null} */
  const counts = await ask(path, { signal }).catch(() => null);
  const [first, stepMs] = [Date.parse(counts?.receipt.from ?? from), counts?.stepMs ?? 0];
  const steps = counts?.series[0]?.steps?.p95Ms ?? [];
  return steps.flatMap((ms, step) =>
    [step, step + 1].map((end) => ({ at: first + end * stepMs, ms })),
  );
}

/**
 * @param {Curve} curve
 * @param {Range} range
 * @param {number} most
 */
function line(curve, [from, to], most) {
  const parts = curve.map(({ at, ms }, step) => {
    const verb = typeof curve[step - 1]?.ms === "number" ? "L" : "M";
    return ms === null
      ? ""
      : `${verb}${(at - from) / (to - from)} ${1 - (HEIGHT * ms) / (most || 1)}`;
  });
  const frame = { viewBox: "0 0 1 1", preserveAspectRatio: "none", "aria-hidden": "true" };
  return shape("svg", frame, shape("path", { d: parts.join("") }));
}

/**
 * The times after a period, or one of its ends, has moved. The other period gives way, and keeps its length.
 * @param {Times} times
 * @param {number} side
 * @param {string | undefined} end `from` or `to`; both without it
 * @param {number} ms
 */
function moved(times, side, end, ms) {
  const [[from, to], other] = [times[side], times[1 - side]];
  const by = Math.round(ms / SECOND_MS) * SECOND_MS;
  const own = [end === "to" ? from : from + by, end === "from" ? to : to + by];
  if (own[1] - own[0] < SECOND_MS) return times;
  const push = other[0] < from ? Math.min(0, own[0] - other[1]) : Math.max(0, own[1] - other[0]);
  const next = times.map((_, at) => (at === side ? own : other.map((time) => time + push)));
  return next.some(([start]) => start > Date.now()) ? times : next;
}

/**
 * @param {Times} times
 * @param {number} side
 * @param {Range} range of its panel
 * @param {(times: Times) => void} choose
 */
function band(times, side, [from, to], choose) {
  const [start, end] = ["from", "to"].map((name) => element("i", { "data-end": name }));
  const attributes = {
    id: `band-${side}`,
    type: "button",
    class: `band ${side ? "after" : "before"}`,
  };
  const button = element("button", attributes, start, side ? "Period" : "Baseline", end);
  const place = (/** @type {Times} */ { [side]: own }) => {
    button.style.left = `${(100 * (own[0] - from)) / (to - from)}%`;
    button.style.width = `${(100 * (own[1] - own[0])) / (to - from)}%`;
  };
  place(times);
  button.addEventListener("pointerdown", ({ clientX, pointerId, target }) => {
    const [held, perPixel] = [
      /** @type {HTMLElement} */ (target).dataset.end,
      (to - from) / (button.parentElement?.clientWidth ?? 1),
    ];
    let next = times;
    button.setPointerCapture(pointerId);
    button.onpointermove = (event) => {
      next = moved(times, side, held, (event.clientX - clientX) * perPixel);
      place(next);
    };
    button.onlostpointercapture = () => {
      button.onpointermove = null;
      if (String(next) !== String(times)) choose(next);
    };
  });
  button.addEventListener("keydown", (event) => {
    const direction = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    if (!direction || event.altKey || event.metaKey) return;
    event.preventDefault();
    const step = Math.max(SECOND_MS, KEY_STEP * (times[side][1] - times[side][0]));
    choose(moved(times, side, event.shiftKey ? "to" : undefined, direction * step));
  });
  return button;
}
