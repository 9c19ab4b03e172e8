// Round times for the marks of an axis.

/** @type {[number, string][]} */
const UNITS = [
  [86_400e9, "d"],
  [3600e9, "h"],
  [60e9, "min"],
  [1e9, "s"],
  [1e6, "ms"],
  [1e3, "µs"],
];

/**
 * The round times between two others, all in nanoseconds. Their texts are exact, so they differ at any zoom.
 * @param {number} from
 * @param {number} to
 * @param {number} most the number that fits
 */
export function roundTimes(from, to, most) {
  if (to <= from || most < 1) return [];
  const rough = Math.max(1, (to - from) / most);
  // Only seconds and smaller units have fractions.
  const [unit, name] = UNITS.find(([size]) => size <= (size > 1e9 ? rough : to)) ?? [1, "ns"];
  const decade = unit * 10 ** Math.floor(Math.log10(rough / unit));
  const step = Math.round(decade * ([1, 2, 5].find((factor) => factor * decade >= rough) ?? 10));
  const first = Math.floor(from / step) + 1;
  return Array.from({ length: Math.ceil(to / step) - first }, (_, at) => {
    const time = (first + at) * step;
    return { time, text: `${time / unit} ${name}` };
  });
}
