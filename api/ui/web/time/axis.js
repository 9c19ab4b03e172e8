// The time axis above bars. It gives the true time on both sides of each fold, and shades the folds behind the bars.

import { element, fill, foreign } from "../lib/dom.js";
import { duration } from "../lib/format.js";

/** @typedef {import("./scale.js").Scale} Scale */
/** @typedef {import("./scale.js").Window} Window */
/** @typedef {{ node: HTMLElement, at: number, anchor: number }} Label `anchor` is 0 at its start and 1 at its end */

const LABEL_DISTANCE_PIXELS = 6;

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
    new ResizeObserver(() => this.arrange()).observe(line);
  }

  /**
   * @param {Scale} scale
   * @param {Window} [window]
   */
  draw(scale, window = scale.extent) {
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
    this.lines = [names, [tick(window.to, 1), tick(window.from, 0), ...edges]];
    fill(this.line, ...this.lines.flat().map(({ node }) => node));
    this.arrange();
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
