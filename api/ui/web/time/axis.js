// The time axis above bars. It marks round times, and gives the true time on both sides of each fold. Lines at the
// round times and the shades of the folds continue behind the bars.

import { element, fill, foreign } from "../lib/dom.js";
import { duration } from "../lib/format.js";
import { roundTimes } from "./steps.js";

/** @typedef {import("./scale.js").Scale} Scale */
/** @typedef {import("./scale.js").Window} Window */
/** @typedef {{ node: HTMLElement, at: number, anchor: number }} Label `anchor` is 0 at its start and 1 at its end */

const LABEL_DISTANCE_PIXELS = 6;
const LEAST_STEP_PIXELS = 64;

export class Axis {
  /**
   * @param {HTMLElement} line
   * @param {HTMLElement} area contains the line and the tracks of the bars
   */
  constructor(line, area) {
    this.line = line;
    this.area = area;
    /** @type {Label[][]} */
    this.lines = [];
    this.redraw = () => {};
    new ResizeObserver(() => this.redraw()).observe(line);
  }

  /**
   * @param {Scale} scale
   * @param {Window} [window]
   */
  draw(scale, window = scale.extent) {
    this.redraw = () => this.draw(scale, window);
    this.line.classList.toggle("folded", scale.gaps.length > 0);
    const share = (/** @type {number} */ time) =>
      Math.min(Math.max(scale.share(time, window), 0), 1);
    const tick = (/** @type {number} */ time, /** @type {number} */ anchor) => {
      const text = duration(time - scale.extent.from);
      const node = element("span", { class: anchor ? "tick end" : "tick" }, text);
      return { node, at: share(time), anchor };
    };
    const gaps = scale.gaps.filter(({ from, to }) => to > window.from && from < window.to);
    const stops = gaps.map(({ from, to }) => {
      const [start, end] = [100 * share(from), 100 * share(to)];
      return `transparent 0 ${start}%, var(--fold) 0 ${end}%, `;
    });
    const shades = `linear-gradient(to right, ${stops.join("")}transparent 0 100%)`;
    const steps = this.steps(scale, window, gaps[0]);
    this.area.style.setProperty("--folds", shades);

    const longest = gaps.toSorted((a, b) => b.to - b.from - (a.to - a.from));
    const names = longest.map(({ from, to, name }) => ({
      node: element("span", { class: "gap-name", title: name }, foreign(name)),
      at: (share(from) + share(to)) / 2,
      anchor: 0.5,
    }));
    const edges = longest.flatMap(({ from, to }) => [
      ...(from > window.from ? [tick(from, 1)] : []),
      ...(to < window.to ? [tick(to, 0)] : []),
    ]);
    // Ticks have three digits. In a window far from the start, they would contradict the exact steps.
    const hasEnds = steps.length === 0 || window.from === scale.extent.from;
    const ends = hasEnds ? [tick(window.to, 1), tick(window.from, 0)] : [];
    this.lines = [names, [...ends, ...edges, ...steps]];
    fill(this.line, ...this.lines.flat().map(({ node }) => node));
    this.arrange();
    // A line without its label would seem to belong to the label above it.
    const named = steps.filter(({ node }) => node.style.visibility !== "hidden");
    const rules = named.map(({ at }) => `var(--rule) ${100 * at}% 0 / 1px 100% no-repeat`);
    this.area.style.setProperty("--rules", rules.join() || "none");
  }

  /**
   * The round times of a window without folds, or those from the start to the first fold.
   * @param {Scale} scale
   * @param {Window} window
   * @param {Window | undefined} fold the first in the window
   * @returns {Label[]}
   */
  steps(scale, window, fold) {
    const [start, end] = [scale.extent.from, fold?.from ?? window.to];
    if (fold && window.from > start) return [];
    const most = (scale.share(end, window) * this.line.clientWidth) / LEAST_STEP_PIXELS;
    return roundTimes(window.from - start, end - start, most).map(({ time, text }) => ({
      node: element("span", { class: "step" }, text),
      at: scale.share(start + time, window),
      anchor: 0,
    }));
  }

  /** Places the labels of each line in their order, and leaves out those that would cover an earlier one. */
  arrange() {
    const width = this.line.clientWidth;
    for (const labels of this.lines) {
      /** @type {number[][]} */
      const taken = [];
      for (const { node, at, anchor } of labels) {
        const size = node.offsetWidth;
        const wanted = at * width - anchor * size;
        const left = Math.max(0, Math.min(wanted, width - size));
        // A name may move to fit. A tick would then mark another time.
        const isMoved = anchor !== 0.5 && Math.abs(left - wanted) > 1;
        const [from, to] = [left - LABEL_DISTANCE_PIXELS, left + size + LABEL_DISTANCE_PIXELS];
        const fits = !isMoved && taken.every(([start, end]) => end <= from || start >= to);
        node.style.left = `${left}px`;
        node.style.visibility = fits ? "" : "hidden";
        if (fits) taken.push([left, left + size]);
      }
    }
  }
}
