// The answer to a metrics query: a chart with its legend and tables, or a comparison.

import { markReleases } from "../../counts/releases.js";
import { element, fill, foreign, oneLine, prose } from "../../lib/dom.js";
import { count, stepText, ZONE } from "../../lib/format.js";
import { fromArchives, missing } from "../../lib/receipt.js";
import { loadStyles } from "../../lib/styles.js";
import { Chart, swatch } from "./chart.js";
import { comparison, isComparison } from "./comparison.js";
import { bucketFigure, colourOf, lineFigure, MAX_LINES } from "./figures.js";
import { labelsOf, linesOf, stepsOf } from "./grid.js";
import { exemplarList, Fold, growing, valueTable } from "./parts.js";
import { amount } from "./scale.js";

/** @typedef {import("../../lib/types.js").SeriesAnswer} SeriesAnswer */
/** @typedef {import("./grid.js").Line} Line */

/** Series in the legend at first. */
const FIRST_IN_LEGEND = 12;

// The style sheet comes with this code, and the chart needs it to measure itself.
await loadStyles("search/series/view.css");

/**
 * @param {HTMLElement} place
 * @param {SeriesAnswer} answer
 * @param {import("./chart.js").Zoom} zoom
 */
export function drawSeries(place, answer, zoom) {
  const lacking = missing(answer.receipt);
  const estimate = answer.isEstimate ? "The values are estimates from a sample of the spans. " : "";
  const state = element(
    "p",
    { class: "soft", role: "status" },
    estimate,
    lacking ? element("span", { class: "error" }, prose(lacking)) : null,
    fromArchives(answer.receipt),
  );
  if (!answer.series.some(({ samples }) => samples.length > 0)) {
    fill(place, element("h2", {}, "No series has a value in this time range"), state);
  } else if (isComparison(answer.series)) {
    fill(
      place,
      element("h2", {}, "The selected spans against the others"),
      state,
      ...comparison(answer.series),
    );
  } else {
    const view = new View(answer, zoom);
    fill(place, element("h2", {}, view.title), state, ...view.nodes());
    view.draw();
    markReleases([view.chart.plot], view.chart);
  }
}

class View {
  /**
   * @param {SeriesAnswer} answer
   * @param {import("./chart.js").Zoom} zoom
   */
  constructor(answer, zoom) {
    this.answer = answer;
    this.steps = stepsOf(answer);
    this.lines = linesOf(answer.series, this.steps);
    this.isHistogram = this.lines.every(({ buckets }) => buckets.size > 0);
    /**
     * The series that the user has picked in the legend, in that order. None means all.
     * @type {Line[]}
     */
    this.picked = [];
    this.chart = new Chart(this.steps, answer.unit === "seconds", zoom);
    this.note = element("p", { class: "soft help" });
    this.legend = element("tbody");
    this.values = new Fold("Values as a table");
    this.exemplars = new Fold("Exemplars");
    const what = this.isHistogram ? "Histogram" : `${count(this.lines.length)} series`;
    this.title = `${what}, in steps of ${stepText(answer.stepMs)}`;
  }

  nodes() {
    const names = labelsOf(this.answer.series).join(" · ");
    const head = element(
      "tr",
      {},
      element("th", { scope: "col" }, foreign(oneLine(names || "series"))),
      ...["mean", "max"].map((name) => element("th", { scope: "col", class: "number" }, name)),
    );
    const more = growing(
      this.legend,
      this.lines,
      (line, rank) => this.entry(line, rank),
      FIRST_IN_LEGEND,
    );
    const table = element(
      "table",
      { class: "legend", "aria-label": "Legend" },
      element("thead", {}, head),
      this.legend,
    );
    table.hidden = this.isHistogram && names === "";
    return [this.chart.node, this.note, table, more, this.exemplars.node, this.values.node];
  }

  /**
   * @param {Line} line
   * @param {number} rank
   */
  entry(line, rank) {
    const pick = () => {
      const others = this.picked.filter((one) => one !== line);
      this.picked = others.length < this.picked.length ? others : [...others, line];
      this.draw();
    };
    const button = element("button", { type: "button", click: pick }, foreign(line.name));
    const unit = this.isHistogram ? "" : this.answer.unit;
    const row = element(
      "tr",
      {},
      element("th", { scope: "row" }, button),
      ...[line.mean, line.max].map((value) =>
        element("td", { class: "number" }, amount(value, unit)),
      ),
    );
    this.markEntry(row, rank);
    return row;
  }

  /**
   * @param {Element} row of the legend
   * @param {number} rank
   */
  markEntry(row, rank) {
    const line = this.lines[rank];
    const button = /** @type {HTMLElement} */ (row.querySelector("button"));
    const isPicked = this.picked.includes(line);
    button.setAttribute("aria-pressed", String(isPicked));
    button.querySelector(".swatch")?.remove();
    button.prepend(
      swatch(isPicked || this.picked.length === 0 ? this.colour(line, rank) : "--line"),
    );
  }

  /**
   * Picked series get the first colours, so that a grey one can be told from the others.
   * @param {Line} line
   * @param {number} rank
   */
  colour(line, rank) {
    if (this.isHistogram) return "--path";
    const hasOwn = colourOf(this.lines.length - 1) !== "--bar";
    return colourOf(this.picked.length === 0 || hasOwn ? rank : this.picked.indexOf(line));
  }

  draw() {
    const { unit } = this.answer;
    const chosen = this.picked.length > 0 ? this.picked : this.lines;
    const drawn = this.isHistogram ? chosen : chosen.slice(0, MAX_LINES);
    const columns = drawn.map((line, at) => {
      const rank = chosen === this.lines ? at : this.lines.indexOf(line);
      return { ...line, colour: this.colour(line, rank) };
    });
    const figure = this.isHistogram
      ? bucketFigure(drawn, unit, this.steps.count)
      : lineFigure(columns, unit);
    const exemplars = columns.flatMap(({ exemplars, colour, name }) =>
      exemplars.map((exemplar) => ({
        ...exemplar,
        name,
        colour: this.isHistogram ? "--text" : colour,
      })),
    );
    this.chart.draw(figure, exemplars, this.title);
    for (const [rank, row] of [...this.legend.children].entries()) this.markEntry(row, rank);
    this.values.set(() => valueTable(figure, this.steps));
    this.exemplars.set(() => exemplarList(exemplars, unit === "seconds"));
    this.exemplars.node.hidden = exemplars.length === 0;
    const sentences = [
      drawn.length < chosen.length && `Only the ${MAX_LINES} greatest series are drawn.`,
      this.isHistogram &&
        drawn.length > 1 &&
        `This is the sum of ${count(drawn.length)} histograms.`,
      this.chart.openFrom() < this.chart.to && "Spans of the shaded time are still arriving.",
      `Times are ${ZONE}; drag to zoom.`,
      exemplars.length > 0 && "A ◇ opens a trace.",
      this.lines.length > 1 && "Click on names to show only those.",
    ];
    this.note.textContent = sentences.filter(Boolean).join(" ");
  }
}
