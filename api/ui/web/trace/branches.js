// The lines that join each row to its parent. They are layers of the row's background, and so cost no elements.

/** Deeper rows are not indented further, and get no lines of their own. Each level is a bit of a 32-bit number. */
export const MAX_INDENT = 24;

export class Branches {
  /** @param {import("../lib/tree.js").Shape} shape */
  constructor({ parent, depth, end }) {
    this.depth = depth;
    /** For each row, the levels whose line goes on to a later row. */
    this.passing = new Uint32Array(parent.length);
    parent.forEach((above, row) => {
      if (above < 0) return;
      const goesOn = depth[row] <= MAX_INDENT && end[row] < end[above];
      this.passing[row] = this.passing[above] | (goesOn ? 1 << depth[above] : 0);
    });
  }

  /**
   * @param {number} row
   * @param {boolean} isOpen whether its children are shown
   */
  background(row, isOpen) {
    const depth = this.depth[row];
    const layers = [];
    for (let level = 0; level < Math.min(depth, MAX_INDENT); level += 1) {
      if (this.passing[row] & (1 << level)) layers.push(line(level, "0 / 1px 100%"));
    }
    if (depth > 0 && depth <= MAX_INDENT) {
      layers.push(line(depth - 1, "0 / 1px 12px"), line(depth - 1, "12px / 10px 1px"));
    }
    if (isOpen && depth < MAX_INDENT) layers.push(line(depth, "12px / 1px 100%"));
    return layers.join() || "none";
  }
}

/**
 * A line that begins below the middle of the marks of a level, as `.name` and `.fold` in the style sheet place them.
 * @param {number} level
 * @param {string} topAndSize
 */
function line(level, topAndSize) {
  return `var(--branch) ${17 + 14 * level}px ${topAndSize} no-repeat`;
}
