// The page of the statements and outside calls of all services, or of one.

import { CountsPage, passesFilter, startFilter } from "../counts/page.js";
import { parameters } from "../lib/address.js";
import { byId, element, fill } from "../lib/dom.js";
import { counted } from "../lib/format.js";
import { serviceLink } from "../lib/links.js";
import { basis, callTables } from "./tables.js";

const service = parameters().get("service");
let drawTables = () => {};

/** @param {import("../counts/page.js").Reading} reading */
async function draw(reading) {
  /** @type {import("../explain/types.js").Explanation} */
  const answer = await reading.ask("/v1/explain", { service, calls: "true" });
  const { calls = [], period, isCut } = answer;
  drawTables = () => {
    const rows = calls.filter((one) =>
      passesFilter(`${one.service} ${one.operation} ${one.peer}${one.text}`),
    );
    const none = element(
      "section",
      {},
      calls.length > 0
        ? "No call matches the filter."
        : `No call of a database, an outside host or a language model was found in ${counted(period.read, "trace")}.`,
    );
    fill(byId("content"), ...(rows.length > 0 ? callTables(rows, period) : [none]));
  };
  drawTables();
  return `${basis(answer)} “Before” is the equally long time before this range.${isCut ? " There may be more calls than are listed." : ""}`;
}

if (service) byId("title").append(" of ", serviceLink(service));
new CountsPage(draw).start([startFilter(() => drawTables())]);
