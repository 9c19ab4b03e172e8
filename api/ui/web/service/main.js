// The page of one service: its curves, its operations or versions, and its callers and callees.

import { seriesColumns, shareText } from "../counts/columns.js";
import { edgeColumns, edgesOf, hasOther } from "../counts/edges.js";
import { folded } from "../counts/folds.js";
import {
  ABOUT_OTHER,
  mapAddress,
  namedService,
  OTHER,
  serviceAddress,
  versionText,
} from "../counts/names.js";
import { CountsPage } from "../counts/page.js";
import { isSelected, NONE, PARTS } from "../counts/scopes.js";
import { groupSearch } from "../counts/searches.js";
import { sortedTable } from "../counts/table.js";
import { whatChanged } from "../explain/link.js";
import { offerGroups } from "../groups/section.js";
import { address, here, parameters } from "../lib/address.js";
import { byId, element, fill, foreign, inputById, oneLine } from "../lib/dom.js";
import { counted } from "../lib/format.js";
import { operationPage } from "../lib/links.js";
import { drawCharts } from "./charts.js";
import { Comparison, pairOf } from "./versions.js";

/** @typedef {import("../counts/types.js").Series} Series */
/** @typedef {import("../counts/types.js").Statistics} Statistics */
/** @typedef {import("../counts/period.js").Period} Period */

/** Most steps of a chart. The small curves of the table have the same. */
const STEPS = 90;
const VIEWS = /** @type {const} */ (["operation", "version", ...PARTS]);

const service = namedService();
const page = new CountsPage(draw);

const view = () => VIEWS.find((by) => by === parameters().get("by")) ?? "operation";
const isByVersion = () => view() === "version";
const areEntries = () => parameters().get("spans") !== "all";

/** @param {import("../counts/page.js").Reading} reading */
async function draw(reading) {
  inputById("all").checked = !areEntries();
  const spans = { service, kind: areEntries() ? "entry" : null };
  const step = await reading.step(STEPS);
  const total = await reading.statistics({ ...spans, step });
  const groups = await reading.statistics({ ...spans, step }, [view()]);
  const pair = isByVersion() ? pairOf(groups.series) : null;
  const both = pair && (await reading.statistics(spans, ["operation", "version"]));
  const operations =
    view() === "operation" ? [] : (await reading.statistics(spans, ["operation"])).series;
  const map = await reading.map(service);

  const period = reading.period(total);
  drawViews();
  const requests = areEntries()
    ? '(kind = server || kind = consumer || span:parentID = "0")'
    : "true";
  offerGroups(page, groupSearch({ service }, false)?.(requests) ?? "", reading);
  drawComparison(pair && both && { pair, both }, groups.series, period);
  drawCurves(total.series, pair, groups.series, period);
  drawGroups(groups.series, operations, period);
  const edges = drawEdges(map, period);
  const names = [...groups.series, ...(both?.series ?? [])].flatMap((one) => [
    one.operation,
    one.version,
  ]);
  fill(byId("other"), [service, ...names].includes(OTHER) || hasOther(edges) ? ABOUT_OTHER : null);
  const isCut = groups.isCut || both?.isCut || map.isCut;
  return (
    summary(total.series[0], period) + (isCut ? " The tables have only the busiest rows." : "")
  );
}

/**
 * @param {Series | undefined} total
 * @param {Period} period
 */
function summary(total, period) {
  const noun = areEntries() ? "request" : "span";
  const nothing = `No ${noun}s of this service were counted in this time range.`;
  fill(byId("nothing"), total ? null : nothing);
  const failed = total ? `, of which ${shareText(total.errors / total.calls)} failed` : "";
  return `${counted(total?.calls ?? 0, noun)}${failed}, ${period.text()}.`;
}

function drawViews() {
  for (const by of VIEWS) {
    const query = parameters();
    query.set("by", by);
    const link = byId(`by-${by}`);
    link.setAttribute("href", here(query));
    link.ariaCurrent = by === view() ? "true" : null;
  }
  byId("its-calls").setAttribute("href", address("/calls", { service }));
  byId("on-map").setAttribute("href", mapAddress(service));
  byId("on-map").nextElementSibling?.remove();
  byId("on-map").after(whatChanged({ service }));
}

/**
 * @param {{ pair: import("./versions.js").Pair, both: Statistics } | null} compared
 * @param {Series[]} versions
 * @param {Period} period
 */
function drawComparison(compared, versions, period) {
  const place = byId("comparison");
  place.hidden = !isByVersion() || versions.length === 0;
  if (!compared) {
    fill(place, "This time range has no two versions to compare. A longer one may have them.");
    return;
  }
  const focused = place.querySelector("select:focus")?.id;
  const comparison = new Comparison(compared.pair, period, areEntries());
  const totals = comparison.totals(versions, (changes) => page.go(changes));
  const operations = comparison.operations(folded(compared.both.series));
  fill(place, element("div", { class: "sides" }, totals, operations));
  if (focused) byId(focused).focus();
}

/**
 * @param {Series[]} total at most one
 * @param {import("./versions.js").Pair | null} pair
 * @param {Series[]} groups
 * @param {Period} period
 */
function drawCurves(total, pair, groups, period) {
  const lines = pair
    ? [...new Set([pair.old, pair.new, ...groups])].map((series) => ({
        name: versionText(series.version),
        series,
      }))
    : total.map((series) => ({ name: "all", series }));
  if (lines.length === 0) fill(byId("series"));
  else drawCharts(byId("series"), lines, period, (range) => page.go({ last: null, ...range }));
}

/**
 * @param {Series[]} groups
 * @param {Series[]} operations
 * @param {Period} period
 */
function drawGroups(groups, operations, period) {
  const by = view();
  const title = by[0].toUpperCase() + by.slice(1);
  const text = (/** @type {Series} */ row) =>
    row.operation ?? (isByVersion() ? versionText(row.version) : row[by] || NONE);
  const href = (/** @type {Series} */ row) => {
    if (isByVersion() || row.operation === OTHER) return undefined;
    return row.operation === undefined
      ? serviceAddress(service, row)
      : operationPage(service, row.aroundNumbers?.join("…") ?? row.operation);
  };
  drawTable(
    "groups",
    `${title}s`,
    seriesColumns(period, areEntries(), { title, text, href }, operations),
    folded(groups),
  );
}

/**
 * @param {import("../counts/types.js").ServiceMap} map
 * @param {Period} period
 */
function drawEdges(map, period) {
  /** @param {import("../counts/types.js").MapNode} node */
  const isOwn = (node) => node.type === "service" && node.name === service && isSelected(node);
  const edges = edgesOf(map);
  const callers = edges.filter(({ to }) => isOwn(to));
  const callees = edges.filter(({ from }) => isOwn(from));
  drawTable("callers", "Callers", edgeColumns(period, ["from"], serviceAddress), callers);
  drawTable("callees", "Callees", edgeColumns(period, ["to"], serviceAddress), callees);
  return [...callers, ...callees];
}

/**
 * @template Row
 * @param {string} id of its section
 * @param {string} title
 * @param {import("../counts/table.js").Column<Row>[]} columns
 * @param {Row[]} rows
 */
function drawTable(id, title, columns, rows) {
  const table = () => sortedTable(title, columns, rows, id === "groups" ? "sort" : id);
  fill(byId(id), ...(rows.length > 0 ? [element("h2", {}, title), table()] : []));
}

fill(byId("name"), foreign(oneLine(service)));
document.title = `${oneLine(service)} · Spandrel`;
inputById("all").addEventListener("change", () =>
  page.go({ spans: inputById("all").checked ? "all" : null }),
);
page.start();
