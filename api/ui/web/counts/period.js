// The time range of an answer and its steps, from which counts become rates.

import { ZONE } from "../lib/format.js";
import { stamp } from "../search/series/scale.js";
import { HOUR_MS, MINUTE_MS } from "./step.js";

/** @type {Record<string, number>} */
const UNITS = { m: MINUTE_MS, h: HOUR_MS, d: 24 * HOUR_MS };
/** The counts of the last seconds may not have been saved and copied yet. */
const DELAY_MS = 10_000;

/**
 * @param {URLSearchParams} range
 * @returns {number} its length in milliseconds; NaN if it has a form that only the node reads
 */
export function lengthOf(range) {
  const [, number, unit] = /^(\d+)([mhd])$/.exec(range.get("last") ?? "") ?? [];
  return Number(number) * UNITS[unit];
}

export class Period {
  /**
   * @param {{ receipt: import("../lib/types.js").Receipt, stepMs?: number }} answer
   * @param {boolean} endsNow whether the request named no end
   */
  constructor({ receipt, stepMs }, endsNow) {
    /** The parameters that ask for the same range again. */
    this.range = { from: receipt.from, to: receipt.to };
    this.endsNow = endsNow;
    this.from = Date.parse(receipt.from);
    this.to = Date.parse(receipt.to);
    this.stepMs = stepMs ?? this.to - this.from;
    // The node has widened the range to a whole minute or hour. That bounds the error of this browser's clock.
    const grain = this.from % HOUR_MS === 0 && this.to % HOUR_MS === 0 ? HOUR_MS : MINUTE_MS;
    this.now = endsNow ? Math.min(Math.max(Date.now(), this.to - grain), this.to) : Date.now();
    const end = this.now > this.from ? Math.min(this.now, this.to) : this.to;
    this.seconds = Math.max(1, (end - this.from) / 1000);
  }

  /** @returns {import("../search/series/grid.js").Steps} */
  steps() {
    const { from, to, stepMs } = this;
    const ended = Math.floor((this.now - DELAY_MS - from) / stepMs);
    return { first: from + stepMs, stepMs, ended, count: Math.ceil((to - from) / stepMs) };
  }

  /**
   * The values of a series by step, with NaN where there is none. A step that is not over has no rate: it would look
   * like a drop.
   * @param {import("./types.js").Series} series
   */
  curves({ steps = { calls: [], errors: [], p95Ms: [] } }) {
    const rate = Float64Array.from(steps.calls, (calls, step) => {
      const start = this.from + step * this.stepMs;
      const end = Math.min(start + this.stepMs, this.to);
      return end > this.now - DELAY_MS ? Number.NaN : (calls * 1000) / (end - start);
    });
    return {
      rate,
      errors: Float64Array.from(steps.calls, (calls, step) => steps.errors[step] / calls),
      p95: Float64Array.from(steps.p95Ms, (ms) => (ms ?? Number.NaN) / 1000),
    };
  }

  text() {
    const [from, to] = [this.from, this.to].map((time) => stamp(time).slice(0, 11));
    return `${from} to ${to.startsWith(from.slice(0, 5)) ? to.slice(6) : to} ${ZONE}`;
  }
}
