// The curves of a service: rate, share of errors and 95th percentile, each with its table.

import { nameOf } from "../counts/names.js";
import { markReleases } from "../counts/releases.js";
import { element, fill, oneLine } from "../lib/dom.js";
import { count, stepText, ZONE } from "../lib/format.js";
import { Chart, swatch } from "../search/series/chart.js";
import { COLOURS, colourOf, lineFigure } from "../search/series/figures.js";
import { Fold, valueTable } from "../search/series/parts.js";

/** Pixels of a chart. */
const HEIGHT = 132;

const CHARTS = /** @type {const} */ ([
  { curve: "rate", title: "Calls a second", unit: "perSecond" },
  { curve: "errors", title: "Errors", unit: "share" },
  { curve: "p95", title: "Duration, p95 ", unit: "seconds" },
]);

/**
 * @param {HTMLElement} place
 * @param {{ name: string, series: import("../counts/types.js").Series }[]} lines the most important first
 * @param {import("../counts/period.js").Period} period
 * @param {import("../search/series/chart.js").Zoom} zoom
 */
export function drawCharts(place, lines, period, zoom) {
  const steps = period.steps();
  const drawn = lines.slice(0, COLOURS).map(({ name, series }, rank) => ({
    name: oneLine(name),
    colour: colourOf(rank),
    curves: period.curves(series),
  }));
  /** @type {HTMLElement[]} */
  const plots = [];
  const charts = CHARTS.map(({ curve, title, unit }) => {
    const columns = drawn.map((line) => ({ ...line, values: line.curves[curve] }));
    const figure = lineFigure(columns, unit);
    const chart = new Chart(steps, false, zoom, HEIGHT);
    chart.draw(figure, [], title);
    plots.push(chart.plot);
    const values = new Fold("Values as a table");
    values.set(() => valueTable(figure, steps));
    return element("div", {}, element("h2", {}, title), chart.node, values.node);
  });
  markReleases(
    plots,
    { from: period.from, to: period.from + steps.count * steps.stepMs },
    { service: lines[0].series.service },
  );
  const key = drawn.map(({ name, colour }) => element("li", {}, swatch(colour), nameOf(name)));
  const cut =
    lines.length > COLOURS ? ` ${COLOURS} of ${count(lines.length)} lines are drawn.` : "";
  const help = `Each step is ${stepText(steps.stepMs)}, and times are ${ZONE}. Drag to zoom.`;
  fill(
    place,
    key.length > 1 ? element("ul", { class: "key", "aria-label": "Legend" }, ...key) : null,
    element("div", { class: "charts" }, ...charts),
    element("p", { class: "note" }, help, cut),
  );
}
