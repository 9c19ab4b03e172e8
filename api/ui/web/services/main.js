// The page of all services: calls, errors and durations of their entry spans.

import { seriesColumns } from "../counts/columns.js";
import { ABOUT_OTHER, OTHER, serviceAddress } from "../counts/names.js";
import { CountsPage, passesFilter, startFilter } from "../counts/page.js";
import { chosenParts, partChoices, serviceText } from "../counts/scopes.js";
import { sortedTable } from "../counts/table.js";
import { byId, element, fill } from "../lib/dom.js";
import { count, counted, stepText } from "../lib/format.js";
import { idleServices } from "./silence.js";

/** @typedef {import("../counts/types.js").Series} Series */

/** Most steps of a small curve. */
const STEPS = 36;
const NOTHING = "No spans were counted in this time range. New ones appear within ten seconds.";

let drawTable = () => {};

/** @param {import("../counts/page.js").Reading} reading */
async function draw(reading) {
  const answer = await reading.statistics(
    { kind: "entry", step: await reading.step(STEPS) },
    chosenParts(),
  );
  const { isCut } = answer;
  const period = reading.period(answer);
  const operations = await reading.statistics({ kind: "entry" }, ["operation"]);
  const idle = await idleServices(answer, period, chosenParts(), reading.signal);
  const series = [...new Set([...answer.series, ...idle.keys()])];
  const [name, ...figures] = seriesColumns(
    period,
    true,
    { title: "Service", text: serviceText, href: (row) => serviceAddress(row.service, row) },
    operations.series,
  );
  /** @type {typeof figures} */
  const columns = [
    {
      ...name,
      cell: (row) =>
        element(
          "span",
          {},
          name.cell(row),
          idle.has(row) ? element("small", {}, " ", idle.get(row)?.link) : null,
        ),
    },
    ...figures.map((column) => ({
      ...column,
      value:
        column.value &&
        ((/** @type {Series} */ row) => (row.calls > 0 && column.value?.(row)) || 0),
      cell: (/** @type {Series} */ row) => {
        // The mean rate of the range would hide that it is 0 now.
        if (column.key === "rate" && idle.get(row)?.isSilent)
          return element("b", { class: "error" }, "silent");
        return row.calls > 0 ? column.cell(row) : "–";
      },
    })),
  ];
  drawTable = () => {
    const rows = series.filter((row) => passesFilter(serviceText(row)));
    const passing = `The filter leaves ${count(rows.length)} of ${counted(series.length, "service")}.`;
    fill(byId("shown"), series.length === 0 ? NOTHING : rows.length < series.length ? passing : "");
    fill(byId("table"), rows.length > 0 ? sortedTable("Services", columns, rows) : null);
    fill(byId("other"), rows.some((row) => row.service === OTHER) ? ABOUT_OTHER : null);
  };
  drawTable();
  const silent = [...idle.values()].filter(({ isSilent }) => isSilent).length;
  const services =
    counted(series.length, "service") + (silent > 0 ? `, ${count(silent)} of them silent` : "");
  const cut = isCut ? " There are more; these are the busiest." : "";
  return `${services}, ${period.text()}, in steps of ${stepText(period.stepMs)}.${cut}`;
}

const page = new CountsPage(draw);
fill(byId("parts"), ...partChoices((changes) => page.go(changes)));
page.start([startFilter(() => drawTable())]);
