// The samples of an answer on one grid of steps, grouped as the chart draws them.

import { oneLine } from "../../lib/dom.js";
import { valueText } from "../../lib/format.js";

/** @typedef {import("../../lib/types.js").SeriesAnswer} SeriesAnswer */
/** @typedef {import("../../lib/types.js").Series} Series */

/**
 * @typedef {object} Steps A sample counts the spans of the step that ends at its time.
 * @property {number} first the time of the first sample, in milliseconds
 * @property {number} stepMs
 * @property {number} count
 * @property {number} ended the number of steps whose spans have all arrived
 */

/**
 * @typedef {object} Line One series, or all buckets of one histogram.
 * @property {string} name
 * @property {Float64Array} values by step; NaN where there is no sample. A histogram has the sums of its buckets.
 * @property {Map<number, Float64Array>} buckets the counts of a histogram, by upper bound
 * @property {Series["exemplars"]} exemplars
 * @property {number} mean of its samples, without a running step unless only that has spans
 * @property {number} max
 */

const BUCKET = "__bucket";

/**
 * The steps that cover the range of the answer, also where no series has a sample.
 * @param {SeriesAnswer} answer with at least one sample
 * @returns {Steps}
 */
export function stepsOf({ series, stepMs, runningFrom, receipt }) {
  let [first, last] = [Infinity, -Infinity];
  for (const { samples } of series) {
    if (samples.length === 0) continue;
    first = Math.min(first, Date.parse(samples[0].time));
    last = Math.max(last, Date.parse(samples[samples.length - 1].time));
  }
  first -= Math.max(0, Math.floor((first - Date.parse(receipt.from)) / stepMs) - 1) * stepMs;
  last += Math.max(0, Math.floor((Date.parse(receipt.to) - last) / stepMs)) * stepMs;
  const upTo = (/** @type {number} */ time) => Math.round((time - first) / stepMs) + 1;
  const ended = upTo(runningFrom ? Date.parse(runningFrom) : last);
  return { first, stepMs, count: upTo(last), ended };
}

/**
 * @param {Series[]} series
 * @param {Steps} steps
 * @returns {Line[]} the greatest first
 */
export function linesOf(series, steps) {
  /** @type {Map<string, Line>} */
  const lines = new Map();
  const names = labelsOf(series);
  const stepOf = stepFinder(steps);
  const empty = () => new Float64Array(steps.count).fill(Number.NaN);
  for (const [at, { labels, samples, exemplars }] of series.entries()) {
    const { [BUCKET]: bucket, ...others } = labels;
    const key = bucket === undefined ? String(at) : JSON.stringify(others);
    const line = lines.get(key) ?? {
      ...{ name: nameOf(others, names), values: empty(), buckets: new Map() },
      ...{ exemplars: /** @type {Series["exemplars"]} */ ([]), mean: 0, max: 0 },
    };
    lines.set(key, line);
    line.exemplars.push(...exemplars);
    const counts = bucket === undefined ? null : empty();
    if (counts) line.buckets.set(Number(bucket), counts);
    for (const { time, value } of samples) {
      const step = stepOf(time);
      line.values[step] = (line.values[step] || 0) + value;
      if (counts) counts[step] = value;
    }
  }
  for (const line of lines.values()) {
    const present = line.values.filter((value) => !Number.isNaN(value));
    const ended = line.values.filter((value, step) => step < steps.ended && !Number.isNaN(value));
    const averaged = ended.some((value) => value !== 0) ? ended : present;
    line.mean = averaged.reduce((sum, value) => sum + value, 0) / averaged.length;
    line.max = present.reduce((most, value) => Math.max(most, value), present[0] ?? Number.NaN);
  }
  return [...lines.values()].sort((a, b) => (b.mean || 0) - (a.mean || 0));
}

/**
 * All series repeat the same times, so each is parsed once.
 * @param {Steps} steps
 */
function stepFinder({ first, stepMs }) {
  /** @type {Map<string, number>} */
  const known = new Map();
  return (/** @type {string} */ time) => {
    const step = known.get(time) ?? Math.round((Date.parse(time) - first) / stepMs);
    known.set(time, step);
    return step;
  };
}

/**
 * The names of the labels that tell lines apart. A series lacks those whose value is nil.
 * @param {Series[]} series
 */
export function labelsOf(series) {
  const names = new Set(series.flatMap(({ labels }) => Object.keys(labels)));
  return [...names].filter((name) => name !== BUCKET);
}

/**
 * The values of the labels. The legend has their names.
 * @param {Series["labels"]} labels
 * @param {string[]} names
 */
function nameOf(labels, names) {
  const parts = names.map((name) => {
    const value = labels[name];
    // The text "200" and the number 200 are two series.
    if (typeof value === "string" && /^-?\d+$/.test(value)) return `"${value}"`;
    const isQuantile = name === "p" && typeof value === "number";
    return isQuantile ? `p${Number((value * 100).toPrecision(6))}` : valueText(value);
  });
  return parts.length === 0 ? "all" : oneLine(parts.join(" · "));
}
