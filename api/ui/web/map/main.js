// The map of services, queues, databases and outside hosts, above the table of its edges.

import { edgeColumns, edgesOf, hasOther } from "../counts/edges.js";
import { ABOUT_OTHER, mapAddress, nodeText, serviceAddress } from "../counts/names.js";
import { CountsPage, passesFilter, startFilter } from "../counts/page.js";
import { chosenParts, partChoices } from "../counts/scopes.js";
import { sortedTable } from "../counts/table.js";
import { parameters } from "../lib/address.js";
import { byId, element, fill } from "../lib/dom.js";
import { count, counted } from "../lib/format.js";
import { serviceLink } from "../lib/links.js";
import { drawing } from "./drawing.js";
import { choose } from "./layout.js";

/** @typedef {import("../counts/types.js").Edge} Edge */

const NOTHING =
  "No calls were counted in this time range. A call between services appears once its trace has ended.";

let drawTable = () => {};

/** @param {import("../counts/page.js").Reading} reading */
async function draw(reading) {
  const focus = parameters().get("service") || null;
  const answer = await reading.map(focus, chosenParts());
  const period = reading.period(answer);
  const edges = edgesOf(answer);
  drawFocus(focus);
  drawMap(edges, answer.nodes.length, focus, period.seconds);
  const columns = edgeColumns(period, ["from", "to"], mapAddress);
  drawTable = () => {
    const rows = edges.filter(
      ({ from, to }) => passesFilter(nodeText(from)) || passesFilter(nodeText(to)),
    );
    const passing = `The filter leaves ${count(rows.length)} of ${count(edges.length)}.`;
    fill(byId("shown"), rows.length < edges.length ? passing : null);
    fill(byId("table"), rows.length > 0 ? sortedTable("Edges", columns, rows) : null);
  };
  drawTable();
  fill(byId("other"), hasOther(edges) ? ABOUT_OTHER : null);
  const size = `${counted(answer.nodes.length, "node")} and ${counted(edges.length, "edge")}`;
  const cut = answer.isCut ? " There are more edges; these are the busiest." : "";
  return `${size}, ${period.text()}.${cut}`;
}

/** @param {string | null} focus */
function drawFocus(focus) {
  byId("focus").hidden = focus === null;
  if (focus === null) return;
  fill(byId("title"), "Map around ", serviceLink(focus));
  fill(
    byId("focus"),
    element("a", { href: mapAddress() }, "Whole map"),
    element("a", { href: serviceAddress(focus) }, "Statistics of this service"),
  );
}

/**
 * @param {Edge[]} edges
 * @param {number} nodes
 * @param {string | null} focus
 * @param {number} seconds
 */
function drawMap(edges, nodes, focus, seconds) {
  byId("drawn").hidden = edges.length === 0;
  if (edges.length === 0) {
    fill(byId("left-out"), NOTHING);
    return;
  }
  const part = choose(edges);
  const rest = edges.filter((edge) => !part.edges.includes(edge));
  const failing = rest.filter(({ errors }) => errors > 0).length;
  const leftOut = `The drawing has the busiest edges. It leaves out ${counted(nodes - part.nodes.length, "node")} and ${counted(rest.length, "edge")}, ${count(failing)} of them with errors. The table has these too.`;
  fill(byId("left-out"), rest.length > 0 ? leftOut : null);
  fill(byId("drawing"), drawing(part, focus, byId("bar").clientWidth, { edges, seconds }));
}

const page = new CountsPage(draw);
fill(byId("parts"), ...partChoices((changes) => page.go(changes)));
page.start([startFilter(() => drawTable())]);
