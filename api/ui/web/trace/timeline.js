// The scale and the zoom of the bars, and the alignment of clocks.

import { parameters, setParameters } from "../lib/address.js";
import { byId } from "../lib/dom.js";
import { duration } from "../lib/format.js";
import { Axis } from "../time/axis.js";
import { Scale } from "../time/scale.js";
import { Minimap } from "./minimap.js";

/** @typedef {import("./outline.js").Outline} Outline */

/** The highest zoom. */
const LEAST_WINDOW_NANOS = 10;

export class Timeline {
  /** @param {import("./rows.js").Rows} rows */
  constructor(rows) {
    this.rows = rows;
    const canvas = /** @type {HTMLCanvasElement} */ (byId("map"));
    this.minimap = new Minimap(canvas, byId("map-window"), (from, to) => this.zoom(from, to));
    this.axis = new Axis(byId("axis"), byId("work"));
  }

  /** @param {Outline} outline */
  show(outline) {
    this.rescale(outline);
    const [from, to] = (parameters().get("zoom") ?? "").split("-").map(Number);
    if (to > from) this.zoom(from, to);
    else this.showAll();
  }

  /** @param {Outline} outline */
  rescale(outline) {
    const { aligned } = this.rows;
    const extent = outline.extent(aligned);
    const gaps = outline.gaps.filter(({ from, to }) => from >= extent.from && to <= extent.to);
    const isTrue = parameters().get("scale") === "true";
    byId("true-scale").hidden = gaps.length === 0;
    byId("true-scale").setAttribute("aria-pressed", String(isTrue));
    this.rows.scale = new Scale(extent, isTrue ? [] : gaps);
    this.minimap.show(outline, aligned, this.rows.scale);
  }

  /** @param {Outline} outline */
  switchScale(outline) {
    setParameters({ scale: parameters().get("scale") === "true" ? null : "true" });
    this.show(outline);
  }

  showAll() {
    const { from, to } = this.rows.scale.extent;
    this.zoom(from, to);
  }

  /**
   * @param {number} from
   * @param {number} to
   */
  zoom(from, to) {
    const all = this.rows.scale.extent;
    const window = { from: Math.max(all.from, from), to: Math.min(all.to, to) };
    if (window.to - window.from < Math.min(all.to - all.from, LEAST_WINDOW_NANOS)) return;
    this.rows.zoom(window);
    this.minimap.showWindow(window);
    this.axis.draw(this.rows.scale, window);
    const shown = [window.from, window.to].map((at) => duration(at - all.from));
    byId("window").textContent = shown.join(" – ");
    const isAll = window.from <= all.from && window.to >= all.to;
    setParameters({ zoom: isAll ? null : `${Math.round(window.from)}-${Math.round(window.to)}` });
  }

  /**
   * Zooms around the middle of the selected span if it is visible.
   * @param {number} factor
   */
  zoomBy(factor) {
    const { tree, aligned, window, scale } = this.rows;
    if (!tree) return;
    const [from, to] = [scale.placeOf(window.from), scale.placeOf(window.to)];
    const row = tree.selected;
    const start = tree.outline.startOf(row, aligned);
    const centre = scale.placeOf(start + tree.outline.duration[row] / 2);
    const middle = centre >= from && centre <= to ? centre : (from + to) / 2;
    const edge = (/** @type {number} */ place) =>
      Math.round(scale.timeAt(middle + (place - middle) * factor));
    this.zoom(edge(from), edge(to));
  }

  /** @param {Outline} outline */
  align(outline) {
    this.rows.aligned = !this.rows.aligned;
    this.rescale(outline);
    setParameters({ align: this.rows.aligned ? "1" : null });
    this.showAll();
  }
}
