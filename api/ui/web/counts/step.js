// The length of the steps in which counts are read.

export const MINUTE_MS = 60_000;
export const HOUR_MS = 3_600_000;
/** Longer ranges get steps of whole hours, for which a node reads hourly sums. */
const LONGEST_BY_MINUTE_MS = 6 * HOUR_MS;
const STEP_MINUTES = [1, 2, 5, 10, 15, 30];

/**
 * The parameter `step` for a range.
 * @param {number} lengthMs
 * @param {number} most steps
 */
export function stepFor(lengthMs, most) {
  const minutes = STEP_MINUTES.find((step) => step * MINUTE_MS * most >= lengthMs);
  if (minutes && lengthMs <= LONGEST_BY_MINUTE_MS) return `${minutes}m`;
  return `${Math.ceil(lengthMs / most / HOUR_MS)}h`;
}
