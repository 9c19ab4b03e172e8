// The heat map of traces by time and duration. Dragging selects a box in it.

import { markReleases } from "../counts/releases.js";
import { parameters } from "../lib/address.js";
import { byId, element, fill } from "../lib/dom.js";
import { dayOf, timeOfDay, zoneAt } from "../lib/format.js";
import { totals } from "./findings.js";
import { Query } from "./query.js";

/** @typedef {import("../lib/types.js").Distribution} Distribution */

/** Heights in pixels: all rows of cells, and the strip of failures below them. overview.css reserves their sum. */
const CELLS = 136;
const FAILURES = 16;

/** Length of a time in the URL. Seconds are precise enough for a box. */
const SECOND = "YYYY-MM-DDTHH:MM:SS".length;

/**
 * A duration on the axis. Powers of ten need no further digits.
 * @param {number} milliseconds
 */
function axis(milliseconds) {
  if (milliseconds >= 99) return `${Number((milliseconds / 1000).toPrecision(1))} s`;
  return `${Number(milliseconds.toPrecision(1))} ms`;
}

export class HeatMap {
  /** @param {(selected: string) => void} select */
  constructor(select) {
    this.select = select;
    this.canvas = /** @type {HTMLCanvasElement} */ (byId("map"));
    this.plot = byId("plot");
    /** @type {Distribution | null} */
    this.shown = null;
    this.plot.addEventListener("pointerdown", (event) => this.drag(event));
    new ResizeObserver(() => {
      this.paint();
      this.showBox(this.selected);
    }).observe(this.plot);
    /** @type {string | null} */
    this.selected = null;
    matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => this.paint());
  }

  /**
   * @param {Distribution} distribution
   * @param {string | null} selected
   */
  draw(distribution, selected) {
    this.shown = distribution;
    this.selected = selected;
    const { rowsMs } = distribution;
    const labels = rowsMs.map((lower, row) => {
      const isDecade = Math.abs(Math.log10(lower) - Math.round(Math.log10(lower))) < 0.01;
      if (!isDecade) return null;
      const label = element("span", {}, axis(lower));
      label.style.top = `${(rowsMs.length - row) * this.rowHeight}px`;
      return label;
    });
    const mark = element("span", { class: "error" }, "failed");
    mark.style.top = `${CELLS + FAILURES}px`;
    fill(byId("durations"), ...labels, mark);
    const isDated = dayOf(distribution.from) !== dayOf(distribution.to);
    const middle = new Date(
      (Date.parse(distribution.from) + Date.parse(distribution.to)) / 2,
    ).toISOString();
    const times = [distribution.from, middle, distribution.to].map(
      (at) =>
        `${isDated ? `${dayOf(at).slice(5)} ` : ""}${timeOfDay(at).slice(0, 5)} ${zoneAt(at)}`,
    );
    fill(byId("times"), ...times.map((time) => element("span", {}, time)));
    const { total, failures, tooFew } = totals(distribution);
    const figures = tooFew
      ? "Traces by time and duration"
      : `${total} by time and duration, ${failures} failed`;
    const text = `${figures}; times from ${times[0]} to ${times[2]}`;
    this.canvas.setAttribute("aria-label", text);
    const from = Date.parse(distribution.from);
    const query = new Query(parameters());
    const search = query.q || query.added.length > 0 ? query.filter() : undefined;
    markReleases(
      [this.plot],
      { from, to: from + this.columns * distribution.columnMs },
      { search },
    );
    this.paint();
    this.showBox(selected);
  }

  get columns() {
    const { from, to, columnMs } = /** @type {Distribution} */ (this.shown);
    return Math.max(1, Math.ceil((Date.parse(to) - Date.parse(from)) / columnMs));
  }

  get rowHeight() {
    return CELLS / (this.shown?.rowsMs.length || 1);
  }

  paint() {
    const { shown, canvas } = this;
    if (!shown || this.plot.clientWidth === 0) return;
    const scale = devicePixelRatio;
    canvas.width = Math.round(this.plot.clientWidth * scale);
    canvas.height = Math.round(this.plot.clientHeight * scale);
    const context = /** @type {CanvasRenderingContext2D} */ (canvas.getContext("2d"));
    const colours = getComputedStyle(canvas);
    const width = canvas.width / this.columns;
    const height = this.rowHeight * scale;
    const rows = shown.rowsMs.length;
    const gap = width > 4 * scale ? scale : 0;
    const most = Math.max(...shown.cells.map(([, , traces]) => traces), 1);
    /** @type {Map<number, number>} */
    const failures = new Map();
    context.fillStyle = colours.getPropertyValue("--path");
    for (const [column, row, traces, failed] of shown.cells) {
      context.globalAlpha = 0.18 + 0.82 * (Math.log1p(traces) / Math.log1p(most));
      context.fillRect(column * width, (rows - 1 - row) * height, width - gap, height - scale);
      if (failed > 0) failures.set(column, (failures.get(column) ?? 0) + failed);
    }
    context.globalAlpha = 1;
    context.fillStyle = colours.getPropertyValue("--error");
    const mostFailed = Math.max(...failures.values(), 1);
    for (const [column, failed] of failures) {
      const size = Math.max(3, (FAILURES - 3) * Math.sqrt(failed / mostFailed)) * scale;
      context.fillRect(column * width, canvas.height - size, width - gap, size);
    }
  }

  /** @param {PointerEvent} start */
  drag(start) {
    if (start.button !== 0 || !this.shown) return;
    const area = this.plot.getBoundingClientRect();
    const place = (/** @type {PointerEvent} */ event) => ({
      x: Math.min(Math.max(event.clientX - area.left, 0), area.width),
      y: Math.min(Math.max(event.clientY - area.top, 0), area.height),
    });
    const first = place(start);
    let last = first;
    this.plot.setPointerCapture(start.pointerId);
    const move = (/** @type {PointerEvent} */ event) => {
      last = place(event);
      this.frame(first, last);
    };
    const finish = (/** @type {PointerEvent} */ event) => {
      this.plot.removeEventListener("pointermove", move);
      this.plot.removeEventListener("pointerup", finish);
      this.plot.removeEventListener("pointercancel", finish);
      const isDrag = Math.abs(last.x - first.x) > 4 || Math.abs(last.y - first.y) > 4;
      if (event.type === "pointerup" && isDrag) this.select(this.boxOf(first, last, area.width));
      else byId("box").hidden = true;
    };
    this.plot.addEventListener("pointermove", move);
    this.plot.addEventListener("pointerup", finish);
    this.plot.addEventListener("pointercancel", finish);
  }

  /**
   * @param {{ x: number, y: number }} a
   * @param {{ x: number, y: number }} b
   */
  frame(a, b) {
    const box = byId("box");
    box.hidden = false;
    box.style.left = `${Math.min(a.x, b.x)}px`;
    box.style.top = `${Math.min(a.y, b.y)}px`;
    box.style.width = `${Math.abs(a.x - b.x)}px`;
    box.style.height = `${Math.abs(a.y - b.y)}px`;
  }

  /**
   * Converts a box on the screen to the parameter `selected`.
   * @param {{ x: number, y: number }} a
   * @param {{ x: number, y: number }} b
   * @param {number} width
   */
  boxOf(a, b, width) {
    const { from, columnMs, rowsMs } = /** @type {Distribution} */ (this.shown);
    const column = width / this.columns;
    const [left, right] = [Math.min(a.x, b.x), Math.max(a.x, b.x)].map((x) => x / column);
    const instant = (/** @type {number} */ at) =>
      `${new Date(Date.parse(from) + at * columnMs).toISOString().slice(0, SECOND)}Z`;
    const row = (/** @type {number} */ y) => rowsMs.length - 1 - Math.floor(y / this.rowHeight);
    const [upper, lower] = [row(Math.min(a.y, b.y)), row(Math.max(a.y, b.y))];
    const least = lower <= 0 ? "" : String(rowsMs[lower]);
    // The strip below the rows has failures of any duration.
    const isBounded = upper >= 0 && upper + 1 < rowsMs.length;
    const most = isBounded ? String(rowsMs[upper + 1]) : "";
    return [instant(Math.floor(left)), instant(Math.ceil(right)), least, most].join(",");
  }

  /** @param {string | null} selected */
  showBox(selected) {
    const box = byId("box");
    const parts = selected?.split(",") ?? [];
    box.hidden = parts.length !== 4;
    if (box.hidden || !this.shown) return;
    const { from, columnMs, rowsMs } = this.shown;
    const column = this.plot.clientWidth / this.columns;
    const x = (/** @type {string} */ at) =>
      ((Date.parse(at) - Date.parse(from)) / columnMs) * column;
    const y = (/** @type {string} */ ms, /** @type {number} */ missing) => {
      const row = rowsMs.findIndex((lower) => lower >= Number(ms) * 0.999);
      return ms === "" || row < 0 ? missing : (rowsMs.length - row) * this.rowHeight;
    };
    const [left, right] = [x(parts[0]), x(parts[1])];
    const [top, bottom] = [y(parts[3], 0), y(parts[2], CELLS)];
    this.frame(
      { x: Math.max(left, 0), y: top },
      { x: Math.min(right, this.plot.clientWidth), y: bottom },
    );
  }
}
