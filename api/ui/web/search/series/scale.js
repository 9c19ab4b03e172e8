// Ticks of the axes, and values with their units.

import { dayAndTime, duration, zoneOffsetMs } from "../../lib/format.js";

/** @typedef {import("../../lib/types.js").SeriesAnswer["unit"] | "share"} Unit */

const PLAIN = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
const WHOLE = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const SHORT = new Intl.NumberFormat("en", { maximumSignificantDigits: 3, notation: "compact" });

const DAY_MS = 86_400_000;
/** Distances of ticks that people read easily, in seconds. */
const PERIODS = [
  1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 10_800, 21_600, 43_200,
];

/**
 * @param {number} value NaN if there is none
 * @param {Unit} unit
 * @param {boolean} [isShort] whether large numbers are abbreviated
 */
export function amount(value, unit, isShort = false) {
  if (Number.isNaN(value)) return "–";
  if (unit === "seconds") return duration(value * 1e9);
  if (unit === "share") return `${PLAIN.format(value * 100)} %`;
  const size = Math.abs(value);
  const isExtreme = size >= 1e15 || (size > 0 && size < 1e-4);
  const format = size < 1000 ? PLAIN : isShort ? SHORT : WHOLE;
  const number = isExtreme ? value.toExponential(1) : format.format(value);
  return unit === "perSecond" ? `${number}/s` : number;
}

/**
 * Round values that enclose `least`, `most` and 0.
 * @param {number} least
 * @param {number} most
 */
export function valueTicks(least, most) {
  const [low, high] = [Math.min(least, 0), Math.max(most, 0)];
  const rough = high / 5 - low / 5 || 0.2;
  const decade = 10 ** Math.floor(Math.log10(rough));
  const step = decade * ([1, 2, 5].find((factor) => factor * decade >= rough) ?? 10);
  const first = Math.floor(low / step);
  const length = Math.max(2, Math.ceil(high / step) - first + 1);
  return Array.from({ length }, (_, at) => (first + at) * step);
}

/**
 * @param {number} from milliseconds
 * @param {number} to
 * @param {number} most the number of ticks that fit
 */
export function timeTicks(from, to, most) {
  const rough = (to - from) / most;
  const seconds = PERIODS.find((period) => period * 1000 >= rough);
  const step = seconds ? seconds * 1000 : Math.ceil(rough / DAY_MS) * DAY_MS;
  const ticks = [];
  const offset = zoneOffsetMs(from);
  for (let even = Math.ceil((from + offset) / step) * step - offset; even <= to; even += step) {
    // Ticks that are hours apart stay at their times of day when the clocks change.
    const time = step > 3_600_000 ? even + offset - zoneOffsetMs(even) : even;
    if (time < from || time > to) continue;
    const text = stamp(time);
    const clock = text.slice(6, step < 60_000 ? 14 : 11);
    ticks.push({ time, text: text.endsWith("00:00:00") ? text.slice(0, 5) : clock });
  }
  return ticks;
}

/**
 * Day and time in the chosen zone, such as `12-21 22:00:00`.
 * @param {number} milliseconds
 */
export function stamp(milliseconds) {
  return dayAndTime(milliseconds).slice(5, 19);
}
