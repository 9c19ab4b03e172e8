// Draws only the visible rows and reuses their elements.

import { element, fill, foreign, oneLine } from "../lib/dom.js";
import { count, duration } from "../lib/format.js";
import { placeLinks } from "../lib/links.js";
import { Scale } from "../time/scale.js";
import { MAX_INDENT } from "./branches.js";
import { CYCLE, EARLY, ERROR, FOLD, MISSING } from "./outline.js";
import { around } from "./range.js";

/** Extra rows above and below the visible ones, so that scrolling shows no gap. */
const SPARE = 8;
/** Most segments of the critical path per row. More would be less than two pixels apart. */
const MAX_PIECES = 24;

/** @typedef {import("../time/scale.js").Window} Window */

export class Rows {
  /**
   * @param {HTMLElement} scroller
   * @param {HTMLElement} grid
   * @param {(row: number) => boolean} isHit
   */
  constructor(scroller, grid, isHit) {
    this.scroller = scroller;
    this.grid = grid;
    this.isHit = isHit;
    /** @type {Row[]} */
    this.pool = [];
    /** @type {import("./tree.js").SpanTree | null} */
    this.tree = null;
    /** The time range that the bars show. */
    this.window = { from: 0, to: 1 };
    this.scale = new Scale(this.window, []);
    this.aligned = false;
    /** @type {Map<number, [number, number][]>} */
    this.hiddenPaths = new Map();
    this.isAsked = false;
    scroller.addEventListener("scroll", () => this.ask(), { passive: true });
    new ResizeObserver(() => this.ask()).observe(scroller);
  }

  get rowHeight() {
    return matchMedia("(max-width: 639px)").matches ? 44 : 24;
  }

  /** Rows to scroll by page: one less than are visible, for orientation. */
  get screenRows() {
    return Math.max(1, Math.floor(this.scroller.clientHeight / this.rowHeight) - 1);
  }

  /**
   * @param {import("./tree.js").SpanTree} tree
   * @param {boolean} aligned whether to align the clocks
   */
  show(tree, aligned) {
    this.tree = tree;
    this.aligned = aligned && tree.outline.clock !== null;
    this.hiddenPaths.clear();
  }

  /** Schedules one drawing before the next frame. */
  ask() {
    if (this.isAsked) return;
    this.isAsked = true;
    requestAnimationFrame(() => {
      this.isAsked = false;
      this.draw();
    });
  }

  draw() {
    const { tree, scroller, grid, rowHeight } = this;
    if (!tree) return;
    const total = tree.shown.length;
    const first = Math.max(0, Math.floor(scroller.scrollTop / rowHeight) - SPARE);
    const wanted = Math.ceil(scroller.clientHeight / rowHeight) + 2 * SPARE;
    const drawn = Math.max(0, Math.min(wanted, total - first));
    while (this.pool.length < drawn) {
      const row = new Row();
      this.pool.push(row);
      grid.append(row.element);
    }
    grid.style.height = `${total * rowHeight}px`;
    grid.style.paddingTop = `${first * rowHeight}px`;
    grid.setAttribute("aria-rowcount", String(total));
    this.pool.forEach((row, at) => {
      row.element.hidden = at >= drawn;
      if (at < drawn) row.draw(this, tree, first + at);
    });
    grid.setAttribute("aria-activedescendant", `row-${tree.selected}`);
  }

  /**
   * The critical path of a folded row: its own segments and those of all hidden rows, joined where the gap would be
   * invisible.
   * @param {number} row
   * @returns {[number, number][]}
   */
  hiddenPath(row) {
    const known = this.hiddenPaths.get(row);
    if (known) return known;
    const { path, shape } = /** @type {import("./tree.js").SpanTree} */ (this.tree).outline;
    /** @type {[number, number][]} */
    const pieces = [];
    for (let at = path.first[row]; at < path.first[shape.end[row]]; at += 1) {
      pieces.push([path.from[at], path.to[at]]);
    }
    pieces.sort((a, b) => a[0] - b[0]);
    const share = (/** @type {number} */ time) => this.scale.share(time, this.window);
    /** @type {[number, number][]} */
    const joined = [];
    for (const [from, to] of pieces) {
      const last = joined.at(-1);
      if (last && (share(from) - share(last[1]) <= 1 / 500 || joined.length === MAX_PIECES)) {
        last[1] = Math.max(last[1], to);
      } else {
        joined.push([from, to]);
      }
    }
    this.hiddenPaths.set(row, joined);
    return joined;
  }

  /** @param {Window} window */
  zoom(window) {
    this.window = window;
    this.hiddenPaths.clear();
    this.ask();
  }

  /** Scrolls so that the selected row is in view. */
  reveal() {
    const { tree, scroller, rowHeight } = this;
    if (!tree) return;
    const top = tree.place(tree.selected) * rowHeight;
    // Set the height first: an element cannot scroll beyond its content.
    this.grid.style.height = `${tree.shown.length * rowHeight}px`;
    const { scrollTop, clientHeight } = scroller;
    if (top < scrollTop) scroller.scrollTop = Math.max(0, top - rowHeight);
    else if (top + 2 * rowHeight > scrollTop + clientHeight) {
      scroller.scrollTop = top + 2 * rowHeight - clientHeight;
    }
    this.draw();
  }
}

class Row {
  constructor() {
    this.fold = element("span", { class: "fold", "aria-hidden": "true" });
    this.label = element("span", { class: "label" });
    this.name = element("div", { class: "name", role: "gridcell" }, this.fold, this.label);
    this.took = element("div", { class: "took", role: "gridcell" });
    this.bar = element("i", { class: "bar" });
    this.track = element("div", { class: "track", "aria-hidden": "true" }, this.bar);
    this.element = element("div", { class: "row", role: "row" }, this.name, this.took, this.track);
    /** @type {HTMLElement[]} */
    this.pieces = [];
  }

  /**
   * @param {Rows} rows
   * @param {import("./tree.js").SpanTree} tree
   * @param {number} place
   */
  draw(rows, tree, place) {
    const { outline } = tree;
    const row = tree.shown[place];
    const node = this.element;
    const isClosed = tree.isClosed[row] === 1;
    const hasChildren = tree.hasChildren(row);
    node.id = `row-${row}`;
    node.dataset.row = String(row);
    node.setAttribute("aria-rowindex", String(place + 1));
    node.setAttribute("aria-level", String(outline.shape.depth[row] + 1));
    node.setAttribute("aria-selected", String(row === tree.selected));
    if (hasChildren) node.setAttribute("aria-expanded", String(!isClosed));
    else node.removeAttribute("aria-expanded");
    node.classList.toggle("failed", outline.has(row, ERROR));
    node.classList.toggle("missing", outline.has(row, MISSING));
    node.classList.toggle("hit", rows.isHit(row));
    this.fold.textContent = hasChildren ? (isClosed ? "+" : "−") : "";
    this.name.style.setProperty("--depth", String(Math.min(outline.shape.depth[row], MAX_INDENT)));
    node.style.setProperty("--branches", tree.branches.background(row, hasChildren && !isClosed));
    node.style.setProperty("--service", `var(${outline.colours.variable(outline.service[row])})`);
    fill(this.label, ...label(outline, row, row === tree.selected));
    this.label.title = this.label.textContent;
    this.took.textContent = outline.has(row, FOLD)
      ? duration(outline.folds.get(row)?.total ?? 0)
      : duration(outline.duration[row]);
    this.drawTrack(rows, outline, row);
  }

  /**
   * @param {Rows} rows
   * @param {import("./outline.js").Outline} outline
   * @param {number} row
   */
  drawTrack(rows, outline, row) {
    const start = outline.startOf(row, rows.aligned);
    rows.scale.position(this.bar, start, start + outline.duration[row], rows.window);
    const shift = rows.aligned && outline.clock ? outline.clock[row] : 0;
    const shown = rows.tree?.isClosed[row] ? rows.hiddenPath(row) : ownPath(outline, row);
    shown.forEach(([from, to], index) => {
      if (index >= this.pieces.length) {
        const piece = element("i", { class: "piece" });
        this.pieces.push(piece);
        this.track.append(piece);
      }
      rows.scale.position(this.pieces[index], from + shift, to + shift, rows.window);
    });
    for (const piece of this.pieces.slice(shown.length)) piece.hidden = true;
  }
}

/**
 * The segments of the critical path of the span itself.
 * @param {import("./outline.js").Outline} outline
 * @param {number} row
 * @returns {[number, number][]}
 */
function ownPath({ path }, row) {
  /** @type {[number, number][]} */
  const pieces = [];
  const end = Math.min(path.first[row + 1], path.first[row] + MAX_PIECES);
  for (let at = path.first[row]; at < end; at += 1) pieces.push([path.from[at], path.to[at]]);
  return pieces;
}

/**
 * @param {import("./outline.js").Outline} outline
 * @param {number} row
 * @param {boolean} isSelected
 * @returns {import("../lib/dom.js").Child[]}
 */
function label(outline, row, isSelected) {
  if (outline.has(row, MISSING)) {
    const id = outline.id(row).slice(0, 4);
    const reason = outline.head.cutBy ? "may have been cut" : "was never received";
    return [element("span", { class: "service" }, "missing"), ` ${id}… ${reason}`];
  }
  const fold = outline.folds.get(row);
  const names = /** @type {const} */ ([outline.serviceName(row), outline.spanName(row)]);
  let [service, name] = names.map((text) => foreign(oneLine(text)));
  // A click on another row selects it, and one on a selected fold opens it.
  if (isSelected && !fold) {
    [service, , name] = placeLinks(...names);
    // Scrolling replaces these elements, so the keyboard uses the same links in the details.
    for (const link of around(outline.head, [service, name])) link.tabIndex = -1;
  }
  service.classList.add("service");
  const call = outline.callLabel(row);
  const retry = retryText(outline, row);
  return [
    outline.has(row, ERROR) ? element("span", { class: "error" }, "✗ ") : null,
    outline.namesService(row) ? service : null,
    outline.namesService(row) ? " " : null,
    name,
    fold ? ` × ${count(fold.count)}` : null,
    outline.has(row, EARLY)
      ? element("span", { class: "mark" }, " starts before its caller")
      : null,
    outline.has(row, CYCLE) ? element("span", { class: "mark" }, " in a cycle of parents") : null,
    retry ? element("span", { class: "mark" }, ` ${retry}`) : null,
    call ? " " : null,
    call ? foreign(oneLine(call), "soft") : null,
  ];
}

/**
 * @param {import("./outline.js").Outline} outline
 * @param {number} row
 */
function retryText({ attempts, recovered }, row) {
  const number = attempts.get(row);
  if (number) return number > 1 ? `retry ${count(number - 1)}` : "retried";
  return recovered.has(row) ? "recovered" : "";
}
