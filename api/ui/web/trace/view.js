// The rows of a trace, the selection, and the tools above the rows.

import { parameters, setParameters } from "../lib/address.js";
import { copy } from "../lib/clipboard.js";
import { byId, element, fill } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { listen } from "../lib/keys.js";
import { followsLink } from "../lib/tree.js";
import { Details } from "./details.js";
import { Divider } from "./divider.js";
import { Finding } from "./finding.js";
import { drawHead } from "./head.js";
import { Rows } from "./rows.js";
import { Sheet } from "./sheet.js";
import { Timeline } from "./timeline.js";
import { SpanTree } from "./tree.js";

/** @typedef {import("./outline.js").Outline} Outline */

export class View {
  /**
   * @param {string} traceId
   * @param {() => void} reload
   */
  constructor(traceId, reload) {
    this.reload = reload;
    /** @type {SpanTree | null} */
    this.tree = null;
    this.rows = new Rows(byId("scroller"), byId("rows"), (row) => this.finding.hits.has(row));
    this.finding = new Finding(traceId, {
      next: (rows) => this.next(rows),
      redraw: () => this.rows.ask(),
    });
    this.timeline = new Timeline(this.rows);
    this.details = new Details(byId("details"), traceId);
    this.divider = new Divider();
    this.sheet = new Sheet(this.rows);
    byId("next-error").addEventListener("click", () => this.nextError());
    byId("next-piece").addEventListener("click", () => this.nextPiece());
    byId("align").addEventListener("click", () => this.align());
    byId("true-scale").addEventListener("click", () => this.switchScale());
    byId("rows").addEventListener("click", (event) => this.click(event));
    listen(this.keys());
  }

  /** @param {Outline} outline */
  show(outline) {
    const { tree: before } = this;
    const query = parameters();
    this.tree = new SpanTree(outline, before);
    this.rows.show(this.tree, query.get("align") === "1");
    for (const id of ["tools", "map-area", "work"]) byId(id).hidden = false;
    const wanted = before
      ? before.outline.nameOf(before.selected)
      : { span: query.get("span") ?? "", kind: query.get("kind") };
    const found = outline.find(wanted);
    this.tree.select(found >= 0 ? found : (outline.head.firstError?.row ?? 0));
    this.timeline.show(outline);
    this.drawHead();
    fill(byId("services"), ...outline.colours.legend(outline.head));
    this.details.forget();
    // After a refresh, keep the scroll position instead of returning to the selected row.
    if (before) this.rows.draw();
    else this.rows.reveal();
    this.drawSelected();
    this.finding.show(outline);
  }

  drawHead() {
    if (!this.tree) return;
    const { aligned } = this.rows;
    drawHead(this.tree.outline, {
      aligned,
      select: (row) => this.select(row),
      reload: this.reload,
    });
  }

  /** Updates the tools that depend on the selected row. */
  drawSelected() {
    if (!this.tree) return;
    const { outline, selected } = this.tree;
    this.details.show(outline, selected);
    const errors = this.tree.errors();
    const button = byId("next-error");
    button.hidden = errors.length === 0;
    const at = errors.indexOf(selected);
    const place = at < 0 ? "" : `${count(at + 1)} of `;
    fill(button, element("span", { class: "error" }, "✗"), ` ${place}${count(errors.length)}`);
    button.setAttribute("aria-label", `Next error, ${place}${count(errors.length)}`);
    const path = /** @type {HTMLButtonElement} */ (byId("next-piece"));
    path.disabled = outline.pathRows.length === 0;
    path.title =
      outline.head.noCriticalPath ??
      "What the trace waited for, derived from the times of its spans";
    const align = byId("align");
    align.hidden = outline.clock === null;
    align.setAttribute("aria-pressed", String(this.rows.aligned));
  }

  /** Called after the user selected or folded a row. Stores the selection in the URL. */
  changed() {
    if (!this.tree) return;
    const { outline, selected } = this.tree;
    const isFold = outline.folds.has(selected);
    setParameters(isFold ? { span: null, kind: null } : outline.nameOf(selected));
    this.rows.reveal();
    this.drawSelected();
  }

  /** @param {number} row */
  select(row) {
    this.tree?.select(row);
    this.changed();
  }

  /**
   * Selects the next of these rows after the selected one.
   * @param {number[]} rows
   */
  next(rows) {
    if (!this.tree || rows.length === 0) return;
    const { selected } = this.tree;
    this.select(rows.find((row) => row > selected) ?? rows[0]);
  }

  nextError() {
    this.next(this.tree?.errors() ?? []);
  }

  nextPiece() {
    this.next(this.tree?.outline.pathRows ?? []);
  }

  align() {
    if (!this.tree?.outline.clock) return;
    this.timeline.align(this.tree.outline);
    this.drawHead();
    this.drawSelected();
  }

  switchScale() {
    if (this.tree?.outline.gaps.length) this.timeline.switchScale(this.tree.outline);
  }

  /** @param {MouseEvent} event */
  click(event) {
    if (followsLink(event)) return;
    if (!(event.target instanceof Element) || !this.tree) return;
    const element = event.target.closest(".row");
    if (!(element instanceof HTMLElement)) return;
    const row = Number(element.dataset.row);
    const isFold = this.tree.outline.folds.has(row);
    const isMark = event.target.closest(".fold") !== null;
    if (isMark || (isFold && this.tree.selected === row)) {
      this.tree.close(row, !this.tree.isClosed[row]);
    }
    this.select(row);
    if (!isMark) this.sheet.open();
  }

  /** @returns {import("../lib/keys.js").Key[]} */
  keys() {
    const change = (/** @type {(tree: SpanTree) => void} */ act) => () => {
      if (this.tree) act(this.tree);
      this.changed();
    };
    const move = (/** @type {number} */ by) => change((tree) => tree.move(by));
    const screen = (/** @type {number} */ by) =>
      change((tree) => tree.move(by * this.rows.screenRows));
    return [
      { keys: ["ArrowDown", "j"], does: "next row", press: move(1) },
      { keys: ["ArrowUp", "k"], does: "previous row", press: move(-1) },
      { keys: ["PageDown"], does: "a screen down", press: screen(1) },
      { keys: ["PageUp"], does: "a screen up", press: screen(-1) },
      { keys: ["Home"], does: "first row", press: move(-Infinity) },
      { keys: ["End"], does: "last row", press: move(Infinity) },
      {
        keys: ["ArrowLeft"],
        does: "fold, or go to the caller",
        press: change((tree) => tree.fold()),
      },
      {
        keys: ["ArrowRight"],
        does: "unfold, or go to the first call",
        press: change((tree) => tree.unfold()),
      },
      { keys: ["Enter"], does: "go to the details", press: () => this.sheet.focus() },
      { keys: ["w"], does: "widen or narrow the details", press: () => this.divider.toggle() },
      { keys: ["e"], does: "next error", press: () => this.nextError() },
      { keys: ["c"], does: "next piece of the critical path", press: () => this.nextPiece() },
      { keys: ["+"], does: "zoom in", press: () => this.timeline.zoomBy(0.5) },
      { keys: ["-"], does: "zoom out", press: () => this.timeline.zoomBy(2) },
      { keys: ["0"], does: "show all", press: () => this.timeline.showAll() },
      { keys: ["t"], does: "true scale, or folded gaps", press: () => this.switchScale() },
      { keys: ["y"], does: "copy the link", press: () => copy(location.href) },
    ];
  }
}
