// The page of a flow: the traces that links join with one trace, and the waits between them.

import { address, parameters, setParameters } from "../lib/address.js";
import { ask, isAbort, message, Refusal } from "../lib/api.js";
import { copy } from "../lib/clipboard.js";
import { byId, element, fill, foreign, inputById, offer, oneLine, prose } from "../lib/dom.js";
import { count, counted, duration, sentence, timeAndAge } from "../lib/format.js";
import { startFrame } from "../lib/frame.js";
import { listen } from "../lib/keys.js";
import { placeLinks } from "../lib/links.js";
import { fromArchives, missing } from "../lib/receipt.js";
import { growing } from "../search/series/parts.js";
import { Axis } from "../time/axis.js";
import { Scale } from "../time/scale.js";
import { around } from "../trace/range.js";
import { layOut } from "./layout.js";
import { handoverRow, traceRows } from "./tables.js";

/** @typedef {import("./types.js").Flow} Flow */

/** The parameters that bound the walk, each with its choices and the node's default. */
const BOUNDS = [
  { name: "depth", choices: [1, 2, 3, 5, 8], usual: "3" },
  { name: "limit", choices: [50, 100, 200], usual: "50" },
];
const FIRST_HANDOVERS = 50;

/** The encoded id from the URL. The node accepts every form of it. */
const traceId = location.pathname.split("/").at(-1) ?? "";
const axis = new Axis(byId("axis"), byId("traces"));
let running = new AbortController();
/** @type {ReturnType<typeof layOut> | null} */
let layout = null;

async function run() {
  running.abort();
  running = new AbortController();
  const { signal } = running;
  const query = parameters();
  for (const { name, choices, usual } of BOUNDS) {
    const options = choices.map((choice) => [String(choice), String(choice)]);
    offer(name, options, query.get(name) ?? usual);
  }
  inputById("dropped").checked = query.get("include") === "dropped";
  const [depth, limit, include] = ["depth", "limit", "include"].map((name) => query.get(name));
  const content = byId("content");
  content.classList.add("waiting");
  try {
    /** @type {Flow} */
    const flow = await ask(address(`/v1/traces/${traceId}/flow`, { depth, limit, include }), {
      signal,
    });
    signal.throwIfAborted();
    content.hidden = false;
    draw(flow);
  } catch (error) {
    if (isAbort(error) || signal.aborted) return;
    content.hidden = true;
    fail(error);
  }
  content.classList.remove("waiting");
}

/** @param {unknown} error */
function fail(error) {
  const isUnknown = error instanceof Refusal && error.status === 404;
  fill(byId("title"), isUnknown ? "No such trace" : "The flow cannot be shown");
  const why = element("a", { href: address(`/trace/${traceId}`) }, "The trace's page says more.");
  const text = element("span", { class: "error" }, prose(sentence(message(error))));
  fill(byId("summary"), text, isUnknown ? why : null);
}

/** @param {Flow} flow */
function draw(flow) {
  const own = flow.traces.find(({ distance }) => distance === 0);
  const name = own?.rootService
    ? `${oneLine(own.rootService)} ${oneLine(own.rootOperation ?? "")}`
    : (own?.traceId ?? "");
  document.title = `Flow of ${name} · Spandrel`;
  const links =
    own?.rootService && around(own, placeLinks(own.rootService, own.rootOperation ?? ""));
  fill(byId("title"), "Flow of ", ...(links || [foreign(name)]));
  layout = layOut(flow);
  fill(byId("summary"), ...summary(flow, layout));
  drawTraces();
  const traces = new Map(flow.traces.map((trace) => [trace.traceId, trace]));
  const body = byId("handover-rows");
  fill(body);
  const more = growing(body, flow.handovers, (one) => handoverRow(one, traces), FIRST_HANDOVERS);
  fill(byId("more"), more);
  byId("handovers").hidden = flow.handovers.length === 0;
  byId("about-absent").hidden = !flow.traces.some(({ state }) => state === "absent");
}

/**
 * @param {Flow} flow
 * @param {ReturnType<typeof layOut>} layout
 */
function summary({ traces, handovers, isCut, receipt }, { rows, extent }) {
  const failed = traces.filter(({ errorCount }) => errorCount).length;
  const start = rows.find(({ bar }) => bar?.from === 0)?.trace.startTime;
  const facts = [
    counted(traces.length, "trace"),
    `${count(failed)} failed`,
    counted(handovers.length, "handover"),
    ...(start ? [timeAndAge(start, Date.now())] : []),
  ];
  const lack = missing(receipt);
  const others = inputById("dropped").checked ? "other" : "other kept or open";
  const isAlone = traces.length === 1 && !isCut && !lack;
  const cut =
    "Traces or handovers are left out. Raise the depth or the trace limit, or show the flow around a trace at its edge.";
  return [
    element("b", {}, duration(extent.to)),
    ` · ${facts.join(" · ")}.${fromArchives(receipt)}`,
    isAlone ? element("span", {}, `No ${others} trace is linked with this one.`) : null,
    isCut ? element("span", { class: "cut" }, cut) : null,
    lack ? element("span", { class: "error" }, lack) : null,
  ];
}

function drawTraces() {
  if (!layout) return;
  const isTrue = parameters().get("scale") === "true";
  const button = byId("true-scale");
  button.hidden = layout.gaps.length === 0;
  button.setAttribute("aria-pressed", String(isTrue));
  const scale = new Scale(layout.extent, isTrue ? [] : layout.gaps);
  fill(byId("trace-rows"), ...traceRows(layout, scale));
  axis.draw(scale);
}

function switchScale() {
  setParameters({ scale: parameters().get("scale") === "true" ? null : "true" });
  drawTraces();
}

/** @param {Record<string, string | null>} changes */
function go(changes) {
  history.pushState(null, "", location.href);
  setParameters(changes);
  run();
}

startFrame();
for (const { name } of BOUNDS) {
  byId(name).addEventListener("change", () => go({ [name]: inputById(name).value }));
}
byId("dropped").addEventListener("change", () =>
  go({ include: inputById("dropped").checked ? "dropped" : null }),
);
byId("true-scale").addEventListener("click", switchScale);
byId("refresh").addEventListener("click", run);
byId("copy").addEventListener("click", () => copy(location.href));
addEventListener("popstate", run);
listen([
  { keys: ["t"], does: "true scale, or folded gaps", press: switchScale },
  { keys: ["r"], does: "load again", press: run },
  { keys: ["y"], does: "copy the link", press: () => copy(location.href) },
]);
run();
