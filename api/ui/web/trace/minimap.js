// An overview of the whole trace. Dragging over it zooms the bars.

import { Scale } from "../time/scale.js";
import { ERROR, FOLD, MISSING } from "./outline.js";

export class Minimap {
  /**
   * @param {HTMLCanvasElement} canvas
   * @param {HTMLElement} frame marks the visible part
   * @param {(from: number, to: number) => void} zoom
   */
  constructor(canvas, frame, zoom) {
    this.canvas = canvas;
    this.frame = frame;
    this.zoom = zoom;
    /** @type {import("./outline.js").Outline | null} */
    this.outline = null;
    this.aligned = false;
    this.scale = new Scale({ from: 0, to: 0 }, []);
    const area = /** @type {HTMLElement} */ (canvas.parentElement);
    area.addEventListener("pointerdown", (event) => this.drag(area, event));
    new ResizeObserver(() => this.draw()).observe(canvas);
    matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => this.draw());
  }

  /**
   * @param {import("./outline.js").Outline} outline
   * @param {boolean} aligned
   * @param {Scale} scale
   */
  show(outline, aligned, scale) {
    this.outline = outline;
    this.aligned = aligned;
    this.scale = scale;
    this.draw();
  }

  /**
   * @param {HTMLElement} area
   * @param {PointerEvent} start
   */
  drag(area, start) {
    if (start.button !== 0 || !this.outline) return;
    const { left, width } = area.getBoundingClientRect();
    const { scale } = this;
    const { extent } = scale;
    const total = scale.placeOf(extent.to) - extent.from;
    const at = (/** @type {PointerEvent} */ event) =>
      extent.from + (Math.min(Math.max(event.clientX - left, 0), width) / width) * total;
    const from = at(start);
    area.setPointerCapture(start.pointerId);
    const move = (/** @type {PointerEvent} */ event) => {
      const to = at(event);
      // A click resets the zoom.
      if (Math.abs(to - from) <= total / 200) this.zoom(extent.from, extent.to);
      else this.zoom(scale.timeAt(Math.min(from, to)), scale.timeAt(Math.max(from, to)));
    };
    const end = () => {
      area.removeEventListener("pointermove", move);
      area.removeEventListener("pointerup", finish);
      area.removeEventListener("pointercancel", end);
    };
    const finish = (/** @type {PointerEvent} */ event) => {
      move(event);
      end();
    };
    area.addEventListener("pointermove", move);
    area.addEventListener("pointerup", finish);
    area.addEventListener("pointercancel", end);
  }

  /** @param {import("../time/scale.js").Window} window */
  showWindow(window) {
    const { from, to } = this.scale.extent;
    this.frame.hidden = window.from <= from && window.to >= to;
    this.frame.style.left = `${100 * this.scale.share(window.from)}%`;
    this.frame.style.right = `${100 * (1 - this.scale.share(window.to))}%`;
  }

  draw() {
    const { canvas, outline, scale } = this;
    if (!outline || canvas.clientWidth === 0) return;
    const pixel = devicePixelRatio;
    const width = Math.round(canvas.clientWidth * pixel);
    const height = Math.round(canvas.clientHeight * pixel);
    canvas.width = width;
    canvas.height = height;
    const context = /** @type {CanvasRenderingContext2D} */ (canvas.getContext("2d"));
    const colours = getComputedStyle(canvas);
    const { from, to } = scale.extent;
    const factor = width / (scale.placeOf(to) - from || 1);
    const xOf = (/** @type {number} */ time) => (scale.placeOf(time) - from) * factor;
    context.fillStyle = colours.getPropertyValue("--fold");
    for (const gap of scale.gaps) context.fillRect(xOf(gap.from), 0, gap.width * factor, height);
    const line = Math.min(Math.max(height / outline.length, pixel), 4 * pixel);
    const variables = outline.head.services.map((_, service) => outline.colours.variable(service));
    const fill = (/** @type {string} */ colour) => {
      context.fillStyle = colours.getPropertyValue(colour);
      for (let row = 0; row < outline.length; row += 1) {
        const own = outline.has(row, ERROR) ? "--error" : variables[outline.service[row]];
        if (own !== colour || outline.has(row, FOLD | MISSING)) continue;
        const start = outline.startOf(row, this.aligned);
        const x = Math.min(xOf(start), width - pixel);
        const length = Math.max(xOf(start + outline.duration[row]) - x, pixel);
        context.fillRect(x, (row / outline.length) * (height - line), length, line);
      }
    };
    for (const colour of [...new Set(variables), "--error"]) fill(colour);
  }
}
