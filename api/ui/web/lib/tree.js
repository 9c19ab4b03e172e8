// A tree of foldable rows with one selected row.

/**
 * @typedef {object} Shape of a tree; the descendants of a row follow it directly
 * @property {Int32Array} parent the parent row; -1 for a root
 * @property {Uint32Array} depth
 * @property {Int32Array} end the first row after the descendants
 */

/**
 * @param {Int32Array} parent
 * @returns {Shape}
 */
export function shapeOf(parent) {
  const depth = new Uint32Array(parent.length);
  const end = new Int32Array(parent.length);
  for (let row = 0; row < parent.length; row += 1) {
    end[row] = row + 1;
    if (parent[row] >= 0) depth[row] = depth[parent[row]] + 1;
  }
  for (let row = parent.length - 1; row >= 0; row -= 1) {
    const above = parent[row];
    if (above >= 0 && end[above] < end[row]) end[above] = end[row];
  }
  return { parent, depth, end };
}

export class Tree {
  /**
   * @param {Shape} shape
   * @param {Iterable<number>} closed rows that hide their descendants
   */
  constructor(shape, closed) {
    this.shape = shape;
    this.isClosed = new Uint8Array(shape.parent.length);
    for (const row of closed) this.isClosed[row] = 1;
    this.selected = 0;
    /** Rows that are not hidden by a closed one. */
    this.shown = new Int32Array(0);
    this.update();
  }

  update() {
    const { isClosed } = this;
    const { end } = this.shape;
    const shown = new Int32Array(end.length);
    let count = 0;
    for (let row = 0; row < end.length; ) {
      shown[count] = row;
      count += 1;
      row = isClosed[row] ? end[row] : row + 1;
    }
    this.shown = shown.subarray(0, count);
  }

  /** @param {number} row */
  hasChildren(row) {
    return this.shape.end[row] > row + 1;
  }

  /**
   * @param {number} row
   * @param {boolean} isClosed
   */
  close(row, isClosed) {
    if (!this.hasChildren(row) || Boolean(this.isClosed[row]) === isClosed) return;
    this.isClosed[row] = isClosed ? 1 : 0;
    this.update();
    // The selected row may be hidden now.
    if (isClosed && this.selected > row && this.selected < this.shape.end[row]) this.selected = row;
  }

  /**
   * Selects a row and opens its ancestors.
   * @param {number} row
   */
  select(row) {
    const { parent } = this.shape;
    this.selected = row;
    let isChanged = false;
    for (let at = parent[row]; at >= 0; at = parent[at]) {
      isChanged ||= this.isClosed[at] === 1;
      this.isClosed[at] = 0;
    }
    if (isChanged) this.update();
  }

  /**
   * The position of a row among the visible ones.
   * @param {number} row
   */
  place(row) {
    let [low, high] = [0, this.shown.length - 1];
    while (low < high) {
      const middle = (low + high + 1) >> 1;
      if (this.shown[middle] <= row) low = middle;
      else high = middle - 1;
    }
    return low;
  }

  /** @param {number} by */
  move(by) {
    const place = this.place(this.selected) + by;
    this.selected = this.shown[Math.min(Math.max(place, 0), this.shown.length - 1)];
  }

  /** Closes the selected row. If it is closed or has no children, selects its parent. */
  fold() {
    const { selected } = this;
    const parent = this.shape.parent[selected];
    if (this.hasChildren(selected) && !this.isClosed[selected]) this.close(selected, true);
    else if (parent >= 0) this.selected = parent;
  }

  /** Opens the selected row. If it is open, selects its first child. */
  unfold() {
    const { selected } = this;
    if (!this.hasChildren(selected)) return;
    if (this.isClosed[selected]) this.close(selected, false);
    else this.move(1);
  }
}

/**
 * Whether a click follows a link of the selected row. A double click does not, because its first half made the link.
 * @param {MouseEvent} event
 */
export function followsLink(event) {
  if (event.detail > 1) event.preventDefault();
  return event.detail < 2 && event.target instanceof Element && event.target.closest("a") !== null;
}
