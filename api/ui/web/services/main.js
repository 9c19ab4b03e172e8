// The page of all services: calls, errors and durations of their entry spans.

import { seriesColumns } from "../counts/columns.js";
import { ABOUT_OTHER, OTHER, serviceAddress } from "../counts/names.js";
import { CountsPage, passesFilter, startFilter } from "../counts/page.js";
import { chosenParts, partChoices, serviceText } from "../counts/scopes.js";
import { sortedTable } from "../counts/table.js";
import { byId, fill } from "../lib/dom.js";
import { count, counted, stepText } from "../lib/format.js";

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
  const { series, isCut } = answer;
  const period = reading.period(answer);
  const columns = seriesColumns(period, true, {
    title: "Service",
    text: serviceText,
    href: (row) => serviceAddress(row.service, row),
  });
  drawTable = () => {
    const rows = series.filter((row) => passesFilter(serviceText(row)));
    const passing = `The filter leaves ${count(rows.length)} of ${counted(series.length, "service")}.`;
    fill(byId("shown"), series.length === 0 ? NOTHING : rows.length < series.length ? passing : "");
    fill(byId("table"), rows.length > 0 ? sortedTable("Services", columns, rows) : null);
    fill(byId("other"), rows.some((row) => row.service === OTHER) ? ABOUT_OTHER : null);
  };
  drawTable();
  const services = counted(series.length, "service");
  const cut = isCut ? " There are more; these are the busiest." : "";
  return `${services}, ${period.text()}, in steps of ${stepText(period.stepMs)}.${cut}`;
}

const page = new CountsPage(draw);
fill(byId("parts"), ...partChoices((changes) => page.go(changes)));
page.start([startFilter(() => drawTable())]);
