// The traces that this one continues, and those that continue it. They are loaded after the trace is drawn.

import { traceLink } from "../flow/names.js";
import { address } from "../lib/address.js";
import { ask, isAbort, message } from "../lib/api.js";
import { byId, element, fill, foreign, prose } from "../lib/dom.js";
import { count, sentence, stepText } from "../lib/format.js";
import { missing } from "../lib/receipt.js";
import { waitName } from "../time/scale.js";

/** @typedef {import("../flow/types.js").Flow} Flow */

/** Traces that are named in each direction. A batch may have hundreds. */
const MAX_NAMED = 3;
/** Traces that are asked for, with this one. */
const LIMIT = 50;

let running = new AbortController();

/** @param {{ traceId: string, state: string }} trace */
export async function showNeighbours({ traceId, state }) {
  running.abort();
  running = new AbortController();
  const { signal } = running;
  // Searching dropped traces reads the journal. That is worth it only where the neighbours are probably dropped too.
  const include = state === "dropped" ? "dropped" : null;
  const path = address(`/v1/traces/${traceId}/flow`, { depth: "1", limit: `${LIMIT}`, include });
  try {
    /** @type {Flow} */
    const flow = await ask(path, { signal });
    signal.throwIfAborted();
    const lack = missing(flow.receipt);
    fill(
      byId("neighbours"),
      line("Continues", flow, traceId, -1),
      line("Continued by", flow, traceId, 1),
      lack ? element("p", {}, `Linked traces may be missing. ${lack}`) : null,
    );
  } catch (error) {
    if (isAbort(error) || signal.aborted) return;
    const reason = prose(sentence(message(error)));
    fill(byId("neighbours"), element("p", {}, "Linked traces could not be loaded. ", reason));
  }
}

/**
 * @param {string} title
 * @param {Flow} flow
 * @param {string} own the id of this trace
 * @param {number} distance
 */
function line(title, flow, own, distance) {
  const traces = flow.traces.filter((trace) => trace.distance === distance);
  if (traces.length === 0) return null;
  const failedFirst = traces.toSorted((a, b) => Number(!a.errorCount) - Number(!b.errorCount));
  const items = failedFirst.slice(0, MAX_NAMED).map((trace) => item(trace, flow, own));
  const rest = traces.length - items.length;
  if (rest > 0) {
    const text = `${flow.traces.length < LIMIT ? "" : "at least "}${count(rest)} more`;
    items.push(element("li", {}, element("a", { href: address(`/flow/${own}`) }, text)));
  }
  return element("div", {}, title, element("ul", { "aria-label": title }, ...items));
}

/**
 * @param {import("../flow/types.js").FlowTrace} trace
 * @param {Flow} flow
 * @param {string} own
 */
function item(trace, { handovers }, own) {
  const isBefore = trace.distance < 0;
  const [sender, receiver] = isBefore ? [trace.traceId, own] : [own, trace.traceId];
  const handover = handovers.find(
    ({ from, to }) => from.traceId === sender && to.traceId === receiver,
  );
  const notes = trace.state === "kept" ? [] : [`${trace.state}`];
  if (handover && handover.waitMs !== null) {
    const { waitMs, queue } = handover;
    notes.push(queue ? waitName(waitMs * 1e6, queue) : `a wait of ${stepText(waitMs)}`);
  }
  // A failed trace opens at its failure.
  const span = trace.errorCount ? undefined : handover?.[isBefore ? "from" : "to"].spanId;
  const note = notes.length > 0 ? foreign(`(${notes.join(", ")})`) : null;
  return element("li", {}, traceLink(trace, span), note);
}
