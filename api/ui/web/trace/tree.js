// The tree of a trace. Groups of similar siblings are folded at first.

import { Tree } from "../lib/tree.js";
import { Branches } from "./branches.js";
import { ERROR, FOLD } from "./outline.js";

export class SpanTree extends Tree {
  /**
   * @param {import("./outline.js").Outline} outline
   * @param {SpanTree | null} before the previous tree of the same trace, whose closed rows stay closed
   */
  constructor(outline, before) {
    super(outline.shape, [...outline.folds.keys(), ...foldedBefore(outline, before)]);
    this.outline = outline;
    this.branches = new Branches(outline.shape);
  }

  /** Rows of failed spans, in the order of drawing. */
  errors() {
    /** @type {number[]} */
    const rows = [];
    this.outline.flags.forEach((flags, row) => {
      if (flags & ERROR && !(flags & FOLD)) rows.push(row);
    });
    return rows;
  }
}

/**
 * @param {import("./outline.js").Outline} outline
 * @param {SpanTree | null} before
 */
function foldedBefore(outline, before) {
  /** @type {number[]} */
  const rows = [];
  before?.isClosed.forEach((isClosed, row) => {
    const now = isClosed ? outline.find(before.outline.nameOf(row)) : -1;
    if (now >= 0) rows.push(now);
  });
  return rows;
}
