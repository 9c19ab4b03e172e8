// The page of the sampling policies and their results.

import { address } from "../lib/address.js";
import { ask, message } from "../lib/api.js";
import { byId, element, fill, foreign, oneLine } from "../lib/dom.js";
import { about, count, sentence } from "../lib/format.js";
import { startFrame } from "../lib/frame.js";
import { listen } from "../lib/keys.js";
import { LINKED_POLICY } from "../lib/linked.js";
import { missing } from "../lib/receipt.js";
import { session } from "../lib/session.js";

/**
 * @typedef {object} Outcome
 * @property {string} policy
 * @property {number} traces
 * @property {number} spans
 * @property {number} [errors] traces that failed
 * @property {string[]} [examples]
 */

/**
 * @typedef {object} Outcomes
 * @property {Outcome[]} policies
 * @property {{ traces: number, spans: number, byPolicy: Outcome[] }} dropped
 * @property {boolean} isEstimate
 * @property {import("../lib/types.js").Receipt} receipt
 */

async function drawOutcomes() {
  try {
    /** @type {Outcomes} */
    const answer = await ask(address("/v1/sampling/outcomes"));
    const { policies, dropped, isEstimate } = answer;
    const number = isEstimate ? (/** @type {number} */ some) => `about ${about(some)}` : count;
    const kept = policies.reduce((sum, one) => sum + one.traces, 0);
    const traces = number(kept) === "1" ? "trace was" : "traces were";
    const text = `In the last hour ${number(kept)} ${traces} kept and ${number(dropped.traces)} dropped.`;
    fill(byId("summary"), [text, missing(answer.receipt)].filter(Boolean).join(" "));
    const names = ["Policy", "Traces", "Spans", "Failed traces", "Examples"];
    const head = element("tr", {}, ...names.map((name) => element("th", { scope: "col" }, name)));
    const rows = [
      ...policies.map((one) => row(one, "kept by", number)),
      ...dropped.byPolicy.map((one) => row(one, "dropped by", number)),
    ];
    fill(byId("outcomes"), element("thead", {}, head), element("tbody", {}, ...rows));
    byId("linked").hidden = !policies.some(({ policy }) => policy === LINKED_POLICY);
  } catch (error) {
    fill(byId("summary"), element("span", { class: "error" }, sentence(message(error))));
  }
}

/**
 * @param {Outcome} outcome
 * @param {string} verb
 * @param {(number: number) => string} number
 */
function row({ policy, traces, spans, errors, examples }, verb, number) {
  const isDropped = verb === "dropped by";
  const unnamed = isDropped
    ? "dropped: no policy keeps them"
    : "kept, said by a node of an older version";
  const name = policy ? [`${verb} `, foreign(oneLine(policy))] : [unnamed];
  const links = (examples ?? []).map((id) =>
    element("a", { href: address(`/trace/${id}`), class: "value" }, id.slice(0, 8)),
  );
  const search = address("/", { include: "dropped", selected: "all", last: "1h" });
  if (isDropped) links.push(element("a", { href: search }, "search them"));
  return element(
    "tr",
    {},
    element("th", { scope: "row" }, ...name),
    ...[traces, spans, errors].map((some) =>
      element("td", {}, some === undefined ? "" : number(some)),
    ),
    element("td", {}, ...links),
  );
}

/** The policy names all tenants, so a team does not see it. */
async function drawFile() {
  if ((await session)?.allTenants === false) return;
  byId("policy").hidden = false;
  try {
    /** @type {{ version: number, yaml: string }} */
    const policy = await ask(address("/v1/admin/policy"));
    byId("file-title").textContent = `The policy in force, version ${policy.version}`;
    byId("file").textContent = policy.yaml;
  } catch (error) {
    byId("file").textContent = message(error);
  }
}

startFrame();
listen([]);
drawFile();
drawOutcomes();
