// The border between the rows and the details, which the pointer and the keyboard can move.

import { byId } from "../lib/dom.js";

const SETTING = "spandrel.details-width";
/** Widths of the details, in percent of the page. */
const [LEAST, USUAL, WIDE, MOST, STEP] = [20, 30, 60, 70, 5];

export class Divider {
  constructor() {
    this.handle = byId("divider");
    this.button = byId("widen");
    this.width = USUAL;
    const { handle } = this;
    handle.setAttribute("aria-valuemin", String(LEAST));
    handle.setAttribute("aria-valuemax", String(MOST));
    handle.addEventListener("pointerdown", (event) => {
      if (event.button === 0) handle.setPointerCapture(event.pointerId);
    });
    handle.addEventListener("pointermove", (event) => {
      if (!handle.hasPointerCapture(event.pointerId)) return;
      const { right, width } = byId("work").getBoundingClientRect();
      this.choose((100 * (right - event.clientX)) / width);
    });
    handle.addEventListener("keydown", (event) => {
      const by = { ArrowLeft: STEP, ArrowRight: -STEP, Home: -MOST, End: MOST }[event.key];
      if (!by || event.altKey || event.metaKey) return;
      event.preventDefault();
      this.choose(this.width + by);
    });
    this.button.addEventListener("click", () => this.toggle());
    this.show(Number(localStorage.getItem(SETTING)) || USUAL);
  }

  get isWide() {
    return this.width > (USUAL + WIDE) / 2;
  }

  toggle() {
    this.choose(this.isWide ? USUAL : WIDE);
  }

  /** @param {number} width */
  choose(width) {
    this.show(width);
    localStorage.setItem(SETTING, String(this.width));
  }

  /** @param {number} width */
  show(width) {
    this.width = Math.min(Math.max(width, LEAST), MOST);
    byId("work").style.setProperty("--details", `${this.width}%`);
    this.handle.setAttribute("aria-valuenow", this.width.toFixed());
    this.button.textContent = this.isWide ? "Narrow" : "Widen";
  }
}
