// The page of one operation: its curves, its failures, where its time goes, and its callers.

import { millis, shareText } from "../counts/columns.js";
import { sum } from "../counts/folds.js";
import { CountsPage } from "../counts/page.js";
import { pattern, slowerThan } from "../counts/searches.js";
import { whatChanged } from "../explain/link.js";
import { offerGroups } from "../groups/section.js";
import { address, parameters } from "../lib/address.js";
import { byId, element, fill, foreign, oneLine } from "../lib/dom.js";
import { counted } from "../lib/format.js";
import { serviceLink } from "../lib/links.js";
import { drawCharts } from "../service/charts.js";
import { drawFindings } from "./findings.js";

/** Most steps of a chart. */
const STEPS = 90;

const [service, operation] = ["service", "name"].map((name) => parameters().get(name) ?? "");
/** A name may have gaps in place of ids. */
const parts = operation.split("…");
const named =
  parts.length > 1
    ? `=~ ${JSON.stringify(parts.map((part) => pattern(part)).join(".*"))}`
    : `= ${JSON.stringify(operation)}`;
const spans = (/** @type {string[]} */ ...further) =>
  `{ ${[`resource.service.name = ${JSON.stringify(service)}`, `name ${named}`, ...further].join(" && ")} }`;
const page = new CountsPage(draw);

/** @param {import("../counts/page.js").Reading} reading */
async function draw(reading) {
  if (!service || !operation)
    throw new Error("this address names no operation; choose one under “Services”");
  const asked = {
    service,
    operation: parts.length > 1 ? null : operation,
    step: await reading.step(STEPS),
  };
  const counts = await reading.statistics(asked, ["operation"]);
  const own = counts.series.filter((one) => parts.length === 1 || hasParts(one.operation ?? ""));
  const [total, period] = [own.length > 1 ? sum(own) : own.at(0), reading.period(counts)];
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
  return `${counted(total.calls, "call")}, of which ${shareText(total.errors / total.calls)} failed, ${period.text()}. ${durations}`;
}

/** @param {string} name whose ids must fill the gaps. An id has a digit, or is long or an address. */
function hasParts(name) {
  let at = 0;
  return parts.every((part, number) => {
    const found = number === parts.length - 1 ? name.length - part.length : name.indexOf(part, at);
    const gap = name.slice(at, found);
    const fits =
      found >= at &&
      name.startsWith(part, found) &&
      (number === 0 ? gap === "" : !gap.includes("/") && /[\d@]|[a-f]{8}/i.test(gap));
    at = found + part.length;
    return fits;
  });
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
