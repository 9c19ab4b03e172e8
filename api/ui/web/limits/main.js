// The page of a tenant's limits, and of the spans that it has lost.

import { address } from "../lib/address.js";
import { ask, message } from "../lib/api.js";
import { byId, element, fill, foreign, oneLine, prose } from "../lib/dom.js";
import { count, counted, sentence } from "../lib/format.js";
import { startFrame } from "../lib/frame.js";
import { listen } from "../lib/keys.js";

/**
 * @typedef {object} Limit
 * @property {string} limit
 * @property {string} value
 * @property {string} from
 * @property {number | null} now
 * @property {number | null} refused
 */

/**
 * @typedef {object} Loss
 * @property {string} kind
 * @property {string} cause
 * @property {string} spans
 * @property {{ service: string, spans: string }[]} services
 * @property {string} advice
 */

/**
 * @typedef {object} Tenant
 * @property {string} tenant
 * @property {string} tier
 * @property {Limit[]} limits
 * @property {Loss[]} losses
 * @property {number} [failedTracesOverBudget]
 * @property {string[]} silentNodes
 */

/** Most services that are named for one loss. */
const NAMED_SERVICES = 5;

/** @type {Record<string, string>} */
const KINDS = {
  limit: "over the limit",
  full: "refused by a full node:",
  failed: "not acknowledged:",
  rejected: "rejected:",
  policy: "dropped by the policy",
};

/** The causes of the kind `policy` that are not names of policies. */
const OTHER_DROPS = new Map([
  ["none", "dropped"],
  ["kept_bytes_per_day", "dropped by the daily budget, kept_bytes_per_day"],
]);

/** @type {Record<string, string>} */
const MEANINGS = {
  spans_per_second: "spans a second",
  bytes_per_second: "bytes a second",
  burst: "time of both rates that may be saved up",
  error_reserve: "error spans stored from refused requests, as a part of both rates",
  trace_spans: "spans of one trace",
  trace_bytes: "size of one trace",
  open_traces: "traces that wait for a decision",
  index_values: "indexed values an hour and node",
  index_keys: "indexed attribute keys an hour and node",
  queries: "queries at once on a node",
  weight: "share of a full node",
  retention: "how long traces are stored",
  stored_bytes: "size of all kept traces",
  kept_bytes_per_day: "daily budget of kept spans; “Now” extrapolates the last ten minutes",
  cold_requests: "requests of one query to the cold store",
  cold_bytes: "bytes that one query reads from the cold store",
};

async function load() {
  try {
    draw(await ask(address("/v1/tenant")));
  } catch (error) {
    fill(byId("summary"), element("span", { class: "error" }, prose(sentence(message(error)))));
  }
}

/** @param {Tenant} answer */
function draw({ tenant, tier, limits, losses, failedTracesOverBudget: failed, silentNodes }) {
  const silent = silentNodes.map((node) =>
    element("span", { class: "error" }, ` Node ${node} did not answer: its numbers are missing.`),
  );
  const counting = "Each node counts since it started.";
  fill(byId("summary"), `Tenant “${tenant}” has the tier “${tier}”. ${counting}`, ...silent);
  const none = element("li", {}, "No span was refused, rejected or dropped.");
  fill(byId("losses"), ...(losses.length > 0 ? losses.map(lossItem) : [none]));
  if (failed) {
    const dropped = `The daily budget has dropped at least ${counted(failed, "failed trace")}.`;
    byId("losses").prepend(element("li", { class: "error" }, dropped));
  }
  const names = ["Limit", "Value", "Now", "Refused in 24 h", "From", "Meaning"];
  const head = element("tr", {}, ...names.map((name) => element("th", { scope: "col" }, name)));
  const rows = limits.map(limitRow);
  fill(byId("limits"), element("thead", {}, head), element("tbody", {}, ...rows));
  fill(byId("commands"), `spandrel tenant show ${tenant}\nspandrel tenant losses ${tenant}`);
  for (const part of ["losses-part", "limits-part"]) byId(part).hidden = false;
}

/** @param {Loss} loss */
function lossItem({ kind, cause, spans, services, advice }) {
  const drop = kind === "policy" && OTHER_DROPS.get(cause);
  const reason = drop ? [drop] : [`${KINDS[kind] ?? kind} `, foreign(oneLine(cause))];
  const named = services
    .slice(0, NAMED_SERVICES)
    .flatMap((one, at) => [
      at === 0 ? "From " : ", ",
      foreign(oneLine(one.service)),
      ` (${count(Number(one.spans))})`,
    ]);
  const others = services.length - NAMED_SERVICES;
  return element(
    "li",
    {},
    element("p", {}, element("b", {}, counted(Number(spans), "span")), " ", ...reason),
    element("p", {}, ...named, others > 0 ? ` and ${count(others)} more` : null),
    element("p", { class: "soft" }, prose(sentence(advice))),
  );
}

/** @param {Limit} row */
function limitRow({ limit, value, from, now, refused }) {
  // Limits on bytes are written in powers of ten.
  const amount = (/** @type {number} */ used) =>
    limit.includes("bytes") ? `${(used / 1e6).toFixed(1)}MB` : count(used);
  return element(
    "tr",
    {},
    element("th", { scope: "row" }, limit),
    element("td", {}, value),
    element("td", {}, now === null ? "" : amount(now)),
    element("td", { class: refused ? "error" : null }, refused === null ? "" : count(refused)),
    element("td", {}, from),
    element("td", { class: "soft" }, MEANINGS[limit]),
  );
}

startFrame();
listen([]);
load();
