// A figure with its axes and exemplars, the values under the pointer, and zooming by a drag.

import { element, fill, foreign } from "../../lib/dom.js";
import { count, ZONE } from "../../lib/format.js";
import { spanAddress } from "../../lib/span.js";
import { amount, stamp, timeTicks } from "./scale.js";

/** @typedef {import("./figures.js").Figure} Figure */
/** @typedef {import("../../lib/types.js").Series["exemplars"][number] & { colour: string }} Exemplar */
/** @typedef {(range: { from: string, to: string }) => void} Zoom */

/** Pixels: the figure, the strip of exemplars below it, a label of time, and the reach of the pointer. */
const HEIGHT = 260;
const STRIP = 18;
const TIME_WIDTH = 110;
const REACH = 7;
/** Most values beside the pointer. */
const TIP_ROWS = 8;

/**
 * The charts by their plots. A plot that leaves the page changes its size, and is then forgotten.
 * @type {Map<Element, Chart>}
 */
const shown = new Map();
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => {
  for (const chart of shown.values()) chart.paint();
});
const resizing = new ResizeObserver((entries) => {
  for (const { target } of entries) {
    shown.get(target)?.paint();
    if (target.isConnected) continue;
    shown.delete(target);
    resizing.unobserve(target);
  }
});

export class Chart {
  /**
   * @param {import("./grid.js").Steps} steps
   * @param {boolean} isOnAxis whether the values of exemplars have the unit of the axis
   * @param {Zoom} zoom
   * @param {number} [height] of the figure, in pixels
   */
  constructor(steps, isOnAxis, zoom, height = HEIGHT) {
    this.height = height;
    this.steps = steps;
    this.isOnAxis = isOnAxis;
    this.zoom = zoom;
    this.from = steps.first - steps.stepMs;
    this.to = this.from + steps.count * steps.stepMs;
    /** @type {Figure | null} */
    this.figure = null;
    /** @type {Exemplar[]} */
    this.exemplars = [];
    /** @type {{ x: number, y: number, exemplar: Exemplar }[]} */
    this.marks = [];
    /**
     * The place at which a drag began.
     * @type {number | null}
     */
    this.anchor = null;
    this.canvas = element("canvas", { role: "img" });
    this.values = element("div", { class: "values", "aria-hidden": "true" });
    this.times = element("div", { class: "times", "aria-hidden": "true" });
    this.cursor = element("div", { class: "cursor", hidden: true });
    this.tip = element("div", { class: "tip", "aria-hidden": "true", hidden: true });
    // One link follows the pointer from exemplar to exemplar. The keyboard has their list.
    this.link = element("a", {
      class: "exemplar",
      tabindex: -1,
      "aria-hidden": "true",
      hidden: true,
    });
    this.plot = element("div", { class: "plot" }, this.canvas, this.cursor, this.link, this.tip);
    this.plot.style.height = `${this.height + STRIP}px`;
    this.node = element("div", { class: "chart" }, this.values, this.plot, this.times);
    this.listen();
    shown.set(this.plot, this);
    resizing.observe(this.plot);
  }

  listen() {
    const { plot } = this;
    plot.addEventListener("pointermove", (event) => this.point(event));
    plot.addEventListener("pointerdown", (event) => {
      this.point(event);
      if (event.button !== 0 || !this.link.hidden) return;
      this.anchor = this.placeOf(event).x;
      plot.setPointerCapture(event.pointerId);
    });
    plot.addEventListener("pointerup", (event) => this.release(this.placeOf(event).x));
    plot.addEventListener("pointercancel", () => this.leave());
    // A finger leaves as soon as it is lifted, and its values should stay.
    plot.addEventListener("pointerleave", (event) => event.pointerType === "touch" || this.leave());
  }

  /**
   * @param {Figure} figure
   * @param {Exemplar[]} exemplars
   * @param {string} description
   */
  draw(figure, exemplars, description) {
    this.figure = figure;
    this.exemplars = exemplars;
    const times = `from ${stamp(this.from)} to ${stamp(this.to)} ${ZONE}`;
    this.canvas.setAttribute(
      "aria-label",
      `${description} ${times}. The table below has the values.`,
    );
    const labels = figure.ticks.map(({ height, text }) => {
      const label = element("span", {}, text);
      label.style.top = `${(1 - height) * this.height}px`;
      return label;
    });
    fill(this.values, ...labels);
    this.leave();
    this.paint();
  }

  /** @param {number} time */
  xOf(time) {
    return ((time - this.from) / (this.to - this.from)) * this.plot.clientWidth;
  }

  paint() {
    const { figure, canvas } = this;
    const width = this.plot.clientWidth;
    if (!figure || width === 0) return;
    canvas.width = Math.round(width * devicePixelRatio);
    canvas.height = Math.round((this.height + STRIP) * devicePixelRatio);
    const context = /** @type {CanvasRenderingContext2D} */ (canvas.getContext("2d"));
    context.scale(devicePixelRatio, devicePixelRatio);
    const style = getComputedStyle(canvas);
    const open = this.xOf(this.openFrom());
    context.fillStyle = style.getPropertyValue("--raised");
    context.fillRect(open, 0, width - open, this.height);
    context.fillStyle = style.getPropertyValue("--line");
    for (const { height } of figure.ticks)
      context.fillRect(0, Math.round((1 - height) * this.height), width, 1);
    figure.paint(context, width, this.height, this.steps.count, this.steps.ended);
    context.globalAlpha = 1;
    this.paintExemplars(context, figure);
    this.drawTimes(width);
  }

  /** The start of the first step that is not over, whose counts are still too low. */
  openFrom() {
    return this.from + this.steps.ended * this.steps.stepMs;
  }

  /**
   * @param {CanvasRenderingContext2D} context
   * @param {Figure} figure
   */
  paintExemplars(context, figure) {
    const style = getComputedStyle(this.canvas);
    this.marks = this.exemplars.map((exemplar) => {
      const height = this.isOnAxis ? figure.heightOf(exemplar.value) : Number.NaN;
      // At the edge of the axis, an exemplar beyond it would show a wrong value.
      const y =
        height >= 0 && height <= 1
          ? Math.max((1 - height) * this.height, 4)
          : this.height + STRIP / 2;
      return { x: this.xOf(Date.parse(exemplar.time)), y, exemplar };
    });
    context.lineWidth = 1.5;
    context.fillStyle = style.getPropertyValue("--ground");
    for (const { x, y, exemplar } of this.marks) {
      const diamond = new Path2D(`M${x} ${y - 4}l4 4l-4 4l-4 -4z`);
      context.strokeStyle = style.getPropertyValue(exemplar.colour);
      context.fill(diamond);
      context.stroke(diamond);
    }
  }

  /** @param {number} width */
  drawTimes(width) {
    const ticks = timeTicks(this.from, this.to, Math.max(5, width / TIME_WIDTH));
    const labels = ticks.map(({ time, text }) => {
      const x = this.xOf(time);
      if (x > width - 12) return null;
      const label = element("span", {}, text);
      label.style.left = `${x}px`;
      return label;
    });
    fill(this.times, ...labels);
  }

  /** @param {PointerEvent} event */
  placeOf(event) {
    const area = this.plot.getBoundingClientRect();
    const x = Math.min(Math.max(event.clientX - area.left, 0), area.width - 1);
    return { x, y: event.clientY - area.top };
  }

  /** @param {PointerEvent} event */
  point(event) {
    const { figure, cursor, link, tip } = this;
    if (!figure) return;
    const { x, y } = this.placeOf(event);
    const width = this.plot.clientWidth;
    const step = Math.min(Math.floor((x / width) * this.steps.count), this.steps.count - 1);
    const mark = this.anchor === null ? this.markAt(x, y) : null;
    const stepWidth = width / this.steps.count;
    const [left, right] =
      this.anchor === null ? [step * stepWidth, (step + 1) * stepWidth] : [this.anchor, x];
    cursor.hidden = mark !== null;
    cursor.style.left = `${Math.min(left, right)}px`;
    cursor.style.width = `${Math.max(1, Math.abs(right - left))}px`;
    link.hidden = mark === null;
    if (mark) {
      link.href = spanAddress(mark.exemplar.traceId, mark.exemplar.spanId);
      link.style.left = `${mark.x}px`;
      link.style.top = `${mark.y}px`;
    }
    fill(tip, ...(mark ? this.aboutExemplar(mark.exemplar) : this.aboutStep(figure, step, y)));
    tip.hidden = false;
    const beside = x > width / 2 ? x - 16 - tip.offsetWidth : x + 16;
    tip.style.left = `${Math.max(0, Math.min(beside, width - tip.offsetWidth))}px`;
  }

  /**
   * The nearest exemplar within reach.
   * @param {number} x
   * @param {number} y
   */
  markAt(x, y) {
    const distance = (/** @type {{ x: number, y: number }} */ mark) =>
      Math.hypot(mark.x - x, mark.y - y);
    const near = this.marks.filter((mark) => distance(mark) <= REACH);
    return near.sort((a, b) => distance(a) - distance(b)).at(0) ?? null;
  }

  /** @param {Exemplar} exemplar */
  aboutExemplar({ traceId, time, value }) {
    const measure = this.isOnAxis ? `, ${amount(value, "seconds")}` : "";
    return [
      element("p", { class: "soft" }, `${stamp(Date.parse(time))} ${ZONE}${measure}`),
      element("p", {}, `Open the trace ${traceId.slice(0, 8)}…`),
    ];
  }

  /**
   * The values of a step that are nearest to the pointer, from top to bottom.
   * @param {Figure} figure
   * @param {number} step
   * @param {number} y
   */
  aboutStep(figure, step, y) {
    const pointed = 1 - y / this.height;
    const present = figure.columns
      .map((column, at) => ({ column, height: figure.placeOf(at, step) }))
      .filter(({ height }) => !Number.isNaN(height))
      .sort((a, b) => Math.abs(a.height - pointed) - Math.abs(b.height - pointed));
    const rows = present
      .slice(0, TIP_ROWS)
      .sort((a, b) => b.height - a.height)
      .map(({ column }) =>
        element(
          "p",
          { class: column === present[0].column ? "near" : null },
          swatch(column.colour),
          foreign(column.name),
          element("span", {}, amount(column.values[step], figure.unit)),
        ),
      );
    const end = this.steps.first + step * this.steps.stepMs;
    const open = end > this.openFrom() ? ", not over yet" : "";
    const rest =
      present.length > rows.length ? `and ${count(present.length - rows.length)} more` : "";
    return [
      element(
        "p",
        { class: "soft" },
        `${stamp(end - this.steps.stepMs)} – ${stamp(end).slice(6)} ${ZONE}${open}`,
      ),
      ...rows,
      element("p", { class: "soft" }, rows.length === 0 ? "no value" : rest),
    ];
  }

  /** @param {number} x */
  release(x) {
    const { anchor } = this;
    this.anchor = null;
    if (anchor === null || Math.abs(x - anchor) <= REACH) return;
    const seconds = (/** @type {number} */ at) =>
      (this.from + (at / this.plot.clientWidth) * (this.to - this.from)) / 1000;
    const [from, to] = [
      Math.floor(seconds(Math.min(x, anchor))),
      Math.ceil(seconds(Math.max(x, anchor))),
    ];
    this.zoom({ from: new Date(from * 1000).toISOString(), to: new Date(to * 1000).toISOString() });
  }

  leave() {
    this.anchor = null;
    for (const part of [this.cursor, this.link, this.tip]) part.hidden = true;
  }
}

/** @param {string} colour a custom property of the style sheet */
export function swatch(colour) {
  const mark = element("i", { class: "swatch" });
  mark.style.background = `var(${colour})`;
  return mark;
}
