// The calls of both traces as foldable rows.

import { byId, element, fill, foreign, oneLine } from "../lib/dom.js";
import { count, counted, duration } from "../lib/format.js";
import { placeLinks } from "../lib/links.js";
import { spanAddress } from "../lib/span.js";
import { followsLink, shapeOf, Tree } from "../lib/tree.js";
import { around } from "../trace/range.js";

/** @typedef {import("../lib/types.js").Schemas} Schemas */
/** @typedef {Schemas["TraceComparison"]} Comparison */
/** @typedef {Schemas["ComparedTrace"]} Head */
/** @typedef {Schemas["ComparedRow"]} MergedRow */
/** @typedef {Schemas["OperationTotals"]} Side */

/** A row differs if its own time differs by this share of the longer trace. */
const NOTABLE_SHARE = 0.03;
/** Most rows that are drawn; the others are counted. */
const MAX_DRAWN = 300;
const MAX_INDENT = 24;

export class Table {
  /** @param {Comparison} comparison */
  constructor(comparison) {
    this.comparison = comparison;
    const { a, b, rows } = comparison;
    this.notableNanos = NOTABLE_SHARE * Math.max(a.durationNanos, b.durationNanos, 1);
    const shape = shapeOf(parents(rows));
    const differs = rows.map((row) => this.differs(row));
    // Only rows with a difference below them are open.
    const isOpen = new Uint8Array(rows.length);
    for (let row = rows.length - 1; row >= 0; row -= 1) {
      const above = shape.parent[row];
      if (above >= 0 && (differs[row] || isOpen[row])) isOpen[above] = 1;
    }
    this.tree = new Tree(
      shape,
      [...rows.keys()].filter((row) => !isOpen[row]),
    );
    this.tree.selected = Math.max(0, differs.indexOf(true));
    this.draw();
  }

  /** @param {MergedRow} row */
  differs({ a, b }) {
    if (!a || !b) return true;
    return a.errors !== b.errors || Math.abs(a.ownNanos - b.ownNanos) > this.notableNanos;
  }

  /**
   * Changes the tree and redraws it.
   * @param {(tree: Tree) => void} act
   */
  change(act) {
    act(this.tree);
    const last = this.tree.shown[Math.min(MAX_DRAWN, this.tree.shown.length) - 1];
    this.tree.selected = Math.min(this.tree.selected, last);
    this.draw();
    byId(`row-${this.tree.selected}`).scrollIntoView({ block: "nearest" });
  }

  /** @param {MouseEvent} event */
  click(event) {
    if (followsLink(event)) return;
    const element = event.target instanceof Element ? event.target.closest("[data-row]") : null;
    if (!(element instanceof HTMLElement)) return;
    const row = Number(element.dataset.row);
    this.change((tree) => {
      tree.selected = row;
      tree.close(row, !tree.isClosed[row]);
    });
  }

  /** The address of a span of the selected row, in the second trace if it has one. */
  example() {
    const { a, b, rows } = this.comparison;
    const row = rows[this.tree.selected];
    const [id, side] = row?.b ? [b.traceId, row.b] : [a.traceId, row?.a];
    return spanAddress(id, side?.exampleSpan, row?.kind);
  }

  draw() {
    const { shown, selected } = this.tree;
    const titles = ["Call", "Calls A / B", "A", "B", "Change", ""];
    const classes = ["", "calls", "number", "number", "number change", "bars"];
    const head = element(
      "div",
      { class: "row head", role: "row" },
      ...titles.map((title, at) =>
        element(
          "div",
          { class: classes[at], role: "columnheader" },
          title || element("span", { class: "unseen" }, "Durations as bars"),
        ),
      ),
    );
    const rows = Array.from(shown.subarray(0, MAX_DRAWN), (row) => this.row(row));
    const more = shown.length - rows.length;
    const text = `${counted(more, "more row")}: fold others to see them.`;
    const rest =
      more > 0 ? element("div", { role: "row" }, element("p", { role: "gridcell" }, text)) : null;
    if (byId("rows").querySelector(":focus")) byId("rows").focus({ preventScroll: true });
    fill(byId("rows"), head, ...rows, rest);
    byId("rows").setAttribute("aria-activedescendant", `row-${selected}`);
  }

  /** @param {number} at */
  row(at) {
    const { a, b, service, name, depth } = this.comparison.rows[at];
    const change = (b?.totalNanos ?? 0) - (a?.totalNanos ?? 0);
    const hasChildren = this.tree.hasChildren(at);
    const isClosed = this.tree.isClosed[at] === 1;
    const mark = hasChildren ? (isClosed ? "+" : "−") : "";
    const hasFailed = (a?.errors ?? 0) + (b?.errors ?? 0) > 0;
    let [owner, operation] = [service, name].map((text) => foreign(oneLine(text)));
    // A click on another row selects it.
    if (at === this.tree.selected) {
      [owner, , operation] = placeLinks(service, name, true);
      around(this.comparison[b ? "b" : "a"], [owner, operation]);
    }
    const title = element(
      "div",
      { class: "name", role: "gridcell" },
      element("span", { class: "fold", "aria-hidden": "true" }, mark),
      hasFailed ? element("span", { class: "error" }, "✗ ") : null,
      element("b", {}, owner),
      " ",
      operation,
    );
    title.style.setProperty("--depth", String(Math.min(depth, MAX_INDENT)));
    const cell = (/** @type {string} */ className, /** @type {string} */ text) =>
      element("div", { class: className, role: "gridcell" }, text);
    const isSlower = change > this.notableNanos;
    return element(
      "div",
      {
        class: "row",
        role: "row",
        id: `row-${at}`,
        "data-row": at,
        "aria-level": depth + 1,
        "aria-expanded": hasChildren ? String(!isClosed) : null,
        "aria-selected": String(at === this.tree.selected),
      },
      title,
      cell("calls", `${count(a?.count ?? 0)} / ${count(b?.count ?? 0)}`),
      cell("number", a ? duration(a.totalNanos) : "–"),
      cell("number", b ? duration(b.totalNanos) : "–"),
      cell(
        `number change ${isSlower ? "slower" : ""}`,
        `${change > 0 ? "+" : ""}${duration(change)}`,
      ),
      element("div", { class: "bars", "aria-hidden": "true" }, this.bar(a, "a"), this.bar(b, "b")),
    );
  }

  /**
   * @param {Side | null} side
   * @param {string} className
   */
  bar(side, className) {
    const { a, b } = this.comparison;
    const longest = Math.max(a.durationNanos, b.durationNanos, 1);
    const bar = element("i", { class: className });
    bar.style.width = `${Math.min(100, (100 * (side?.totalNanos ?? 0)) / longest)}%`;
    return bar;
  }
}

/**
 * The parent of each row: the last row before it with a lower depth.
 * @param {MergedRow[]} rows
 */
function parents(rows) {
  /** @type {number[]} */
  const last = [];
  return Int32Array.from(rows, ({ depth }, row) => {
    last[depth] = row;
    return depth > 0 ? last[depth - 1] : -1;
  });
}
