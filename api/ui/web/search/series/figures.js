// The two things that a chart can draw: lines, and a histogram as a heat map.

import { amount, valueTicks } from "./scale.js";

/** @typedef {import("./grid.js").Line} Line */
/** @typedef {import("./scale.js").Unit} Unit */

/**
 * @typedef {object} Column The samples under one name, for the pointer and the table.
 * @property {string} name
 * @property {Float64Array} values
 * @property {string} colour a custom property of the style sheet
 */

/**
 * @typedef {object} Figure Heights run from 0 at the bottom to 1 at the top.
 * @property {Column[]} columns
 * @property {Unit} unit of the columns
 * @property {{ height: number, text: string }[]} ticks
 * @property {(value: number) => number} heightOf a value of the axis
 * @property {(column: number, step: number) => number} placeOf the height of a sample
 * @property {(context: CanvasRenderingContext2D, width: number, height: number, steps: number, ended: number) => void} paint
 */

/** More colours than these cannot be told apart. Further lines are grey. */
export const COLOURS = 8;
/** Most lines that are drawn at once. More would only fill the area, and make the page slow. */
export const MAX_LINES = 300;

/** @param {number} rank */
export function colourOf(rank) {
  return rank < COLOURS ? `--series-${rank}` : "--bar";
}

/**
 * @param {Column[]} columns
 * @param {Unit} unit
 * @returns {Figure}
 */
export function lineFigure(columns, unit) {
  let [least, most] = [0, 0];
  for (const { values } of columns) {
    for (const value of values) {
      if (value < least) least = value;
      if (value > most) most = value;
    }
  }
  const ticks = valueTicks(least, most);
  const [low, high] = [ticks[0], ticks[ticks.length - 1]];
  const heightOf = (/** @type {number} */ value) => (value - low) / (high - low);
  return {
    ...{ columns, unit, heightOf },
    ticks: ticks.map((value) => ({ height: heightOf(value), text: amount(value, unit, true) })),
    placeOf: (column, step) => heightOf(columns[column].values[step]),
    paint(context, width, height, steps, ended) {
      const style = getComputedStyle(context.canvas);
      for (const { values, colour } of columns.toReversed()) {
        const isGrey = colour === "--bar";
        context.strokeStyle = style.getPropertyValue(colour);
        context.fillStyle = context.strokeStyle;
        context.globalAlpha = isGrey && columns.length > 3 * COLOURS ? 0.4 : 1;
        // Lines of at most one pixel of the screen are drawn many times faster.
        context.lineWidth = isGrey ? 1 / devicePixelRatio : 1.5;
        trace(context, values, width / steps, ended, (value) => (1 - heightOf(value)) * height);
      }
    },
  };
}

/**
 * Draws a line that is broken where samples are missing, and ends before the running steps, to which it would seem to
 * drop. Their samples are dots, as is one between two gaps.
 * @param {CanvasRenderingContext2D} context
 * @param {Float64Array} values
 * @param {number} stepWidth
 * @param {number} ended the number of steps that are over
 * @param {(value: number) => number} yOf
 */
function trace(context, values, stepWidth, ended, yOf) {
  context.beginPath();
  values.forEach((value, step) => {
    if (Number.isNaN(value)) return;
    const [x, y] = [(step + 0.5) * stepWidth, yOf(value)];
    if (step < ended && Number.isFinite(values[step - 1])) context.lineTo(x, y);
    else if (step + 1 < ended && Number.isFinite(values[step + 1])) context.moveTo(x, y);
    else context.fillRect(x - 2.5, Math.max(y - 2.5, 0), 5, 5);
  });
  context.stroke();
}

/** Most labels on the axis of a histogram. */
const BUCKET_TICKS = 8;

/**
 * The sum of histograms.
 * @param {Line[]} lines
 * @param {Unit} unit of the bounds of the buckets
 * @param {number} steps
 * @returns {Figure}
 */
export function bucketFigure(lines, unit, steps) {
  const bounds = boundsOf(lines);
  const columns = bounds.map((bound) => {
    const values = new Float64Array(steps);
    for (const { buckets } of lines) {
      buckets.get(bound)?.forEach((count, step) => {
        values[step] += count || 0;
      });
    }
    return { name: `up to ${amount(bound, unit)}`, values, colour: "--path" };
  });
  const rows = bounds.length;
  const every = Math.ceil(rows / BUCKET_TICKS);
  const ticks = bounds.map((bound, row) => ({
    height: (row + 1) / rows,
    text: amount(bound, unit, true),
  }));
  return {
    ...{ columns, unit: "" },
    ticks: ticks.filter((_, row) => (rows - 1 - row) % every === 0),
    heightOf(value) {
      const row = bounds.findIndex((bound) => bound >= value);
      return row < 0 ? 1 : (row + 0.5) / rows;
    },
    placeOf: (row, step) => (columns[row].values[step] > 0 ? (row + 0.5) / rows : Number.NaN),
    paint(context, width, height) {
      const [stepWidth, rowHeight] = [width / steps, height / rows];
      const most = Math.max(
        ...columns.map(({ values }) => values.reduce((a, b) => Math.max(a, b))),
      );
      const snap = (/** @type {number} */ x) => Math.round(x * devicePixelRatio) / devicePixelRatio;
      const gap = stepWidth > 8 ? 1 : 0;
      context.fillStyle = getComputedStyle(context.canvas).getPropertyValue("--path");
      for (const [row, { values }] of columns.entries()) {
        values.forEach((count, step) => {
          if (count <= 0) return;
          const left = snap(step * stepWidth);
          const wide = Math.max(snap((step + 1) * stepWidth) - left - gap, 1 / devicePixelRatio);
          context.globalAlpha = 0.18 + 0.82 * (Math.log1p(count) / Math.log1p(most));
          context.fillRect(left, height - (row + 1) * rowHeight, wide, Math.max(rowHeight - 1, 1));
        });
      }
    },
  };
}

/** A longer run of empty buckets is left out of the axis. */
const MAX_EMPTY_BUCKETS = 32;

/**
 * The bounds of all buckets, ascending. Each is twice the one before, so the empty ones between them are known.
 * @param {Line[]} lines
 */
function boundsOf(lines) {
  const used = [...new Set(lines.flatMap(({ buckets }) => [...buckets.keys()]))].sort(
    (a, b) => a - b,
  );
  return used.flatMap((bound, at) => {
    const doublings = bound > 0 ? Math.round(Math.log2(used[at + 1] / bound)) : 1;
    const length = doublings > 1 && doublings <= MAX_EMPTY_BUCKETS ? doublings : 1;
    return Array.from({ length }, (_, doubling) => bound * 2 ** doubling);
  });
}
