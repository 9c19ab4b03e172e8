// Links from a trace lead to a time range that contains it.

import { parameters } from "../lib/address.js";
import { during } from "../lib/links.js";

const MINUTE_MS = 60_000;
const MARGIN_MS = 10 * MINUTE_MS;
/** @type {Record<string, number>} */
const MINUTES = { m: 1, h: 60, d: 1440 };

/** @param {number} time */
function isInRange(time) {
  const [from, to, last] = ["from", "to", "last"].map((name) => parameters().get(name));
  const [, number, unit] = /^(\d+)([mhd])$/.exec(last ?? "15m") ?? [];
  // The click comes later, when a range that ends now has moved on.
  const end = to ? Date.parse(to) : Date.now() + MINUTE_MS;
  const start = from ? Date.parse(from) : end - Number(number) * MINUTES[unit] * MINUTE_MS;
  return start <= time && time < end;
}

/**
 * Gives links the minutes around a trace, unless it starts in the range of this page.
 * @template {Node | string} Part
 * @param {{ startTime?: string, durationNanos?: number }} trace
 * @param {Part[]} parts links, and the texts between them
 */
export function around({ startTime = "", durationNanos = 0 }, parts) {
  const start = Date.parse(startTime);
  if (!start || isInRange(start)) return parts;
  const end = start + durationNanos / 1e6;
  return during(
    new Date(start - MARGIN_MS).toISOString(),
    new Date(end + MARGIN_MS).toISOString(),
    parts,
  );
}
