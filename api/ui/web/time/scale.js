// Maps times to places on a line, on which long gaps are folded. The trace page and the flow page share it.

import { oneLine } from "../lib/dom.js";
import { stepText } from "../lib/format.js";

/** @typedef {{ from: number, to: number }} Window a time range, in nanoseconds */
/** @typedef {Window & { name: string }} Gap */

/** The width of one fold and of all folds, as shares of the unfolded time. */
const FOLD_SHARE = 0.2;
const ALL_FOLDS_SHARE = 0.5;
/** The least width of a bar in the style sheets. A bar at the very end moves left by as much. */
const LEAST_BAR_PIXELS = 4;
/** Longer names of queues are cut, so that the name of a wait stays a label. */
const MAX_QUEUE_LENGTH = 80;

export class Scale {
  /**
   * @param {Window} extent
   * @param {Gap[]} gaps within the extent, in order of time; none for true scale
   */
  constructor(extent, gaps) {
    const folded = gaps.reduce((sum, { from, to }) => sum + to - from, 0);
    const rest = Math.max(1, extent.to - extent.from - folded);
    const width = rest * Math.min(FOLD_SHARE, ALL_FOLDS_SHARE / gaps.length);
    this.extent = extent;
    this.gaps = gaps.map((gap) => ({ ...gap, width: Math.min(width, gap.to - gap.from) }));
  }

  /**
   * The place of a time. Outside of gaps, places are as far apart as their times.
   * @param {number} time
   */
  placeOf(time) {
    let place = time;
    for (const { from, to, width } of this.gaps) {
      if (time <= from) break;
      place -= (Math.min(time, to) - from) * (1 - width / (to - from));
    }
    return place;
  }

  /**
   * The inverse of `placeOf`.
   * @param {number} place
   */
  timeAt(place) {
    let time = place;
    for (const { from, to, width } of this.gaps) {
      if (time <= from) break;
      time += Math.min(time - from, width) * ((to - from) / width - 1);
    }
    return time;
  }

  /**
   * The place of a time within a window, from 0 to 1.
   * @param {number} time
   * @param {Window} [window]
   */
  share(time, window = this.extent) {
    const start = this.placeOf(window.from);
    return (this.placeOf(time) - start) / (this.placeOf(window.to) - start || 1);
  }

  /**
   * Positions a bar in a window, or hides it if it is outside.
   * @param {HTMLElement} bar
   * @param {number} start
   * @param {number} end
   * @param {Window} [window]
   */
  position(bar, start, end, window = this.extent) {
    const [from, to] = [Math.max(start, window.from), Math.min(end, window.to)];
    bar.hidden = to < from;
    if (bar.hidden) return;
    const left = 100 * this.share(from, window);
    bar.style.left = `min(${left}%, 100% - ${LEAST_BAR_PIXELS}px)`;
    bar.style.width = `${100 * this.share(to, window) - left}%`;
  }
}

/**
 * The name of a wait, such as `20 s in queue “receipts”`.
 * @param {number} nanos
 * @param {string | null} queue empty if the queue has no name; `null` if there is no queue
 */
export function waitName(nanos, queue) {
  const length = stepText(nanos / 1e6);
  if (queue === null) return `${length} without spans`;
  const name = queue.length > MAX_QUEUE_LENGTH ? `${queue.slice(0, MAX_QUEUE_LENGTH)}…` : queue;
  return queue ? `${length} in queue “${oneLine(name)}”` : `${length} in a queue`;
}
