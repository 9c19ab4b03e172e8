// The page of one operation: its curves, its failures, where its time goes, and its callers.

import { millis, shareText } from "../counts/columns.js";
import { OTHER } from "../counts/names.js";
import { CountsPage } from "../counts/page.js";
import { slowerThan } from "../counts/searches.js";
import { sum } from "../counts/sum.js";
import { whatChanged } from "../explain/link.js";
import { offerGroups } from "../groups/section.js";
import { address, parameters } from "../lib/address.js";
import { byId, element, fill, foreign, oneLine } from "../lib/dom.js";
import { counted } from "../lib/format.js";
import { serviceLink } from "../lib/links.js";
import { drawCharts } from "../service/charts.js";
import { drawFindings } from "./findings.js";
import { nameCondition, standsFor } from "./name.js";

/** Most steps of a chart. */
const STEPS = 90;

const [service, operation] = ["service", "name"].map((name) => parameters().get(name) ?? "");
/** A name may have gaps in place of ids. */
const hasGaps = operation.includes("…");
const spans = (/** @type {string[]} */ ...further) =>
  `{ ${[`resource.service.name = ${JSON.stringify(service)}`, nameCondition(operation), ...further].join(" && ")} }`;
const page = new CountsPage(draw);

/** @param {import("../counts/page.js").Reading} reading */
async function draw(reading) {
  if (!service || !operation)
    throw new Error("this address names no operation; choose one under “Services”");
  const asked = {
    service,
    operation: hasGaps ? null : operation,
    step: await reading.step(STEPS),
  };
  const counts = await reading.statistics(asked, ["operation"]);
  const own = counts.series.filter((one) => !hasGaps || standsFor(operation, one.operation ?? ""));
  const [total, period] = [own.length > 1 ? sum(own) : own.at(0), reading.period(counts)];
  if (own.length > 1 && total?.steps) total.steps.p95Ms = await storedP95(reading, period);
  if (total)
    drawCharts(byId("series"), [{ name: "all", series: total }], period, (range) =>
      page.go({ last: null, ...range }),
    );
  else fill(byId("series"));
  drawLinks(total);
  offerGroups(page, spans(), reading);
  drawFindings(
    { service, operation, failed: total?.errors === 0 ? null : spans("status = error") },
    reading,
  );
  if (!total) return `No calls of this operation were counted from ${period.text()}.`;
  const durations = `Half took up to ${millis(total.p50Ms)}, and 95 % up to ${millis(total.p95Ms)}.`;
  const curve = own.length > 1 ? " The curve of p95 is estimated from the stored traces." : "";
  const isCut = hasGaps && (counts.isCut || counts.series.some((one) => one.operation === OTHER));
  const cut = isCut
    ? " The service has too many names of operations, so calls may be missing."
    : "";
  return `${counted(total.calls, "call")}, of which ${shareText(total.errors / total.calls)} failed, ${period.text()}. ${durations}${curve}${cut}`;
}

/**
 * The percentiles of several names do not add up, so their curve is read from spans. A failure leaves it empty.
 * @param {import("../counts/page.js").Reading} reading
 * @param {import("../counts/period.js").Period} period
 */
async function storedP95(reading, period) {
  const { first, stepMs, count } = period.steps();
  const q = `${spans()} | quantile_over_time(duration, 0.95)`;
  /** @type {Promise<import("../lib/types.js").SeriesAnswer>} */
  const asked = reading.ask("/v1/query/series", { q, step: `${stepMs}ms`, exemplars: "0" });
  const answer = await asked.catch(() => reading.signal.throwIfAborted());
  const curve = Array(count).fill(null);
  for (const { time, value } of answer?.series.at(0)?.samples ?? []) {
    // The steps of a series may begin at other times than those of the counts.
    const nearest = Math.round((Date.parse(time) - first) / stepMs);
    curve[Math.max(0, Math.min(nearest, count - 1))] = value * 1000;
  }
  return curve;
}

/** @param {import("../counts/types.js").Series | undefined} total */
function drawLinks(total) {
  /** @type {(text: string, q: string, selected?: string) => HTMLElement} */
  const link = (text, q, selected = "all") =>
    element(
      "a",
      { href: address("/", { q, selected, baseline: q === spans() ? null : spans() }) },
      text,
    );
  for (const old of byId("views").querySelectorAll("a")) old.remove();
  byId("views").prepend(
    link("All traces", spans()),
    total ? link("Slow traces", spans(slowerThan(total.p95Ms))) : "",
    total?.errors ? link("Failed traces", spans("status = error"), "failed") : "",
    whatChanged({ service, operation }),
  );
}

fill(byId("name"), serviceLink(service), " ", foreign(oneLine(operation)));
document.title = `${oneLine(operation)} · Spandrel`;
page.start();
