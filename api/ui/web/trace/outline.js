// The rows of a trace, stored as columns of numbers: 100,000 rows take a few megabytes.

import { KINDS, nanosOf } from "../lib/format.js";
import { shapeOf } from "../lib/tree.js";
import { waitName } from "../time/scale.js";
import { Colours } from "./colours.js";

/** @typedef {import("../lib/types.js").TraceOutline} TraceOutline */

export const ERROR = 1;
export const MISSING = 2;
export const FOLD = 4;
export const CYCLE = 8;
export const BACKWARDS = 16;
export const EARLY = 128;

export class Outline {
  /** @param {TraceOutline} answer */
  constructor(answer) {
    const { spans, criticalPath, folds, gaps = [], ...head } = answer;
    this.head = head;
    this.ids = spans.id;
    this.length = spans.parent.length;
    this.shape = shapeOf(Int32Array.from(spans.parent));
    this.start = Float64Array.from(spans.startNanos);
    this.duration = Float64Array.from(spans.durationNanos);
    /** Own time: nanoseconds in which no child of the span ran. */
    this.own = Float64Array.from(spans.ownNanos);
    this.service = Int32Array.from(spans.service);
    this.name = Int32Array.from(spans.name);
    this.kind = Uint8Array.from(spans.kind);
    this.flags = Uint16Array.from(spans.flags);
    /** Spans without a parent come first, so the first row tells whether there is one. */
    this.rootIsGuessed = this.has(0, MISSING | CYCLE);
    this.colours = new Colours(head.services, this.service);
    this.clock = spans.clockNanos.length > 0 ? Float64Array.from(spans.clockNanos) : null;
    this.path = pieces(criticalPath, this.length);
    this.pathRows = [...new Set(criticalPath.row)];
    /** @type {Map<number, { count: number, total: number }>} */
    this.folds = new Map();
    folds.row.forEach((row, at) => {
      this.folds.set(row, { count: folds.count[at], total: folds.totalNanos[at] });
    });
    /** The failed rows from which their request has recovered. */
    this.recovered = new Set(head.recovered?.map(({ row }) => row));
    /** The number of each attempt at a call that was retried, by its row. */
    this.attempts = new Map(head.attempts?.map(([row, number]) => [row, number]));
    /** Long times in which no span runs. */
    this.gaps = gaps.map(({ fromNanos, toNanos, isQueue, queue, waitNanos }) => ({
      from: fromNanos,
      to: toNanos,
      name: waitName(waitNanos, isQueue ? queue : null),
    }));
  }

  /** The row that names the trace. Without a root it is the earliest span, as in the results of a search. */
  root() {
    if (!this.rootIsGuessed) return 0;
    let earliest = -1;
    for (let row = 0; row < this.length; row += 1) {
      if (this.has(row, MISSING | FOLD)) continue;
      const lead = earliest < 0 ? 1 : this.start[earliest] - this.start[row];
      if (lead > 0 || (lead === 0 && this.id(row) < this.id(earliest))) earliest = row;
    }
    return Math.max(0, earliest);
  }

  /** The row of a GraphQL operation below the root, such as `query Search`; or -1. */
  graphqlRow() {
    const fits = this.head.names.map((name) => /^(query|mutation|subscription) \w+$/.test(name));
    return this.name.findIndex(
      (name, row) =>
        row > 0 &&
        fits[name] &&
        KINDS[this.kind[row]] === "internal" &&
        this.service[row] === this.service[0],
    );
  }

  /** @param {number} row */
  id(row) {
    return this.ids.slice(16 * row, 16 * row + 16);
  }

  /**
   * The rows with this span id. A client span and the server span that it calls can share an id.
   * @param {string} id
   * @returns {Generator<number>}
   */
  *withId(id) {
    if (id.length !== 16) return;
    for (let at = this.ids.indexOf(id); at >= 0; at = this.ids.indexOf(id, at + 1)) {
      if (at % 16 === 0 && !this.has(at / 16, FOLD | MISSING)) yield at / 16;
    }
  }

  /**
   * @param {{ span: string, kind: string | null }} name as in the URL; without a kind, the first span with the id
   * @returns {number} the row of the span, or -1
   */
  find({ span, kind }) {
    let first = -1;
    for (const row of this.withId(span)) {
      if (!kind || KINDS[this.kind[row]] === kind) return row;
      if (first < 0) first = row;
    }
    return first;
  }

  /**
   * The name of a row's span in the URL: its id, and its kind if another span has the same id.
   * @param {number} row
   */
  nameOf(row) {
    const span = this.id(row);
    const [, second] = this.withId(span);
    return { span, kind: second === undefined ? null : KINDS[this.kind[row]] };
  }

  /**
   * Whether a row shows this span, rather than another one with the same id.
   * @param {number} row
   * @param {import("../lib/types.js").Span} span
   */
  shows(row, { kind, startTimeUnixNano, endTimeUnixNano }) {
    const start = BigInt(startTimeUnixNano);
    const took = Math.max(0, Number(BigInt(endTimeUnixNano ?? 0) - start));
    const isThen = start === nanosOf(this.head.startTime) + BigInt(this.start[row]);
    return isThen && took === this.duration[row] && (kind ?? 0) === this.kind[row];
  }

  /**
   * @param {number} row
   * @param {number} flags
   */
  has(row, flags) {
    return (this.flags[row] & flags) !== 0;
  }

  /** @param {number} row */
  serviceName(row) {
    return this.head.services[this.service[row]] ?? "";
  }

  /** @param {number} row */
  spanName(row) {
    return this.head.names[this.name[row]] ?? "";
  }

  /**
   * The host and path, or the statement, of a call whose name does not tell them.
   * @param {number} row
   */
  callLabel(row) {
    return this.head.labels?.[this.head.rowLabels?.[row] ?? -1] ?? "";
  }

  /**
   * Whether the row names its service: if that differs from the parent's, or has no colour.
   * @param {number} row
   */
  namesService(row) {
    if (!this.colours.given.has(this.service[row])) return true;
    const parent = this.shape.parent[row];
    return parent < 0 || this.service[parent] !== this.service[row];
  }

  /**
   * @param {number} row
   * @param {boolean} aligned
   */
  startOf(row, aligned) {
    return this.start[row] + (aligned && this.clock ? this.clock[row] : 0);
  }

  /**
   * From the start of the first span to the end of the last one.
   * @param {boolean} aligned
   * @returns {import("../time/scale.js").Window}
   */
  extent(aligned) {
    if (!aligned || !this.clock) return { from: 0, to: this.head.durationNanos };
    let [from, to] = [Infinity, 0];
    for (let row = 0; row < this.length; row += 1) {
      const start = this.startOf(row, true);
      from = Math.min(from, start);
      to = Math.max(to, start + this.duration[row]);
    }
    return { from, to };
  }
}

/**
 * The segments of the critical path, grouped by row: those of row r are at `first[r]` to `first[r + 1]`.
 * @param {TraceOutline["criticalPath"]} path
 * @param {number} rows
 */
function pieces(path, rows) {
  const first = new Int32Array(rows + 1);
  for (const row of path.row) first[row + 1] += 1;
  for (let row = 0; row < rows; row += 1) first[row + 1] += first[row];
  const from = new Float64Array(path.row.length);
  const to = new Float64Array(path.row.length);
  const next = first.slice();
  path.row.forEach((row, at) => {
    const place = next[row];
    next[row] += 1;
    from[place] = path.fromNanos[at];
    to[place] = path.toNanos[at];
  });
  return { first, from, to };
}
