// The page of the propagation doctor: where traces break, and how to mend that.

import { CountsPage } from "../counts/page.js";
import { address, parameters } from "../lib/address.js";
import { ask } from "../lib/api.js";
import { byId, element, fill, foreign, inputById, offer, oneLine, prose } from "../lib/dom.js";
import { count, counted, sentence, ZONE } from "../lib/format.js";
import { growing } from "../search/series/parts.js";
import { stamp } from "../search/series/scale.js";
import { card, verdict } from "./findings.js";

/** Choices of the most traces to read. The first is the node's default. */
const LIMITS = [500, 2000, 5000];
const FIRST_FINDINGS = 50;

const SAMPLE =
  " These are only the newest. Raise the trace limit, or choose services or a shorter range.";
const NO_TRACES =
  "This says nothing about your instrumentation. Choose a longer range or other services, or check that your programs export.";
const TOO_NEW =
  " Open traces and the last 90 seconds are left out, because unfinished traces look broken. If your programs have sent everything, tick “All spans are sent”.";

/** @param {import("../counts/page.js").Reading} reading */
async function draw(reading) {
  const query = parameters();
  const [settled, limit] = [query.get("settled"), query.get("limit")];
  drawControls(settled === "true", limit);
  /** @type {import("./findings.js").Diagnosis} */
  const answer = await reading.ask("/v1/doctor", { service: services(), settled, limit });
  const { examinedTraces, findings, hints, receipt } = answer;
  fill(byId("verdict"), verdict(answer));
  const advice = examinedTraces > 0 ? [] : [NO_TRACES + (settled === "true" ? "" : TOO_NEW)];
  const notes = [...advice, ...hints.map(sentence)];
  fill(byId("hints"), ...notes.map((note) => element("p", {}, prose(note))));
  const list = byId("findings");
  fill(list);
  fill(byId("more"), growing(list, findings, card, FIRST_FINDINGS));
  const [from, to] = [receipt.from, receipt.to].map((time) => stamp(Date.parse(time)));
  const range = `${from} to ${to.startsWith(from.slice(0, 5)) ? to.slice(6) : to} ${ZONE}`;
  return `Checked ${counted(examinedTraces, "trace")}, ${range}.${answer.isSample ? SAMPLE : ""}`;
}

function services() {
  return parameters().getAll("service");
}

/**
 * @param {boolean} isSettled
 * @param {string | null} limit
 */
function drawControls(isSettled, limit) {
  inputById("settled").checked = isSettled;
  const choices = LIMITS.map((choice) => [String(choice), count(choice)]);
  offer("limit", choices, limit ?? choices[0][0]);
  fill(byId("services"), ...services().map(removal));
}

/** @param {string} service */
function removal(service) {
  const click = () => {
    page.go({ service: services().filter((other) => other !== service) });
    byId("service").focus();
  };
  const name = oneLine(service);
  const attributes = { type: "button", class: "boxed", "aria-label": `Remove ${name}`, click };
  return element("button", attributes, foreign(name), "×");
}

/** Suggests the names of services. The field works without them. */
async function suggestServices() {
  /** @type {{ services?: string[] }} */
  const answer = await ask(address("/v1/services", { limit: "200" })).catch(() => ({}));
  fill(byId("known"), ...(answer.services ?? []).map((value) => element("option", { value })));
}

const page = new CountsPage(draw);
byId("service").addEventListener("focus", suggestServices, { once: true });
byId("adding").addEventListener("submit", (event) => {
  event.preventDefault();
  const field = inputById("service");
  if (!field.value) return;
  page.go({ service: [...new Set([...services(), field.value])] });
  field.value = "";
});
byId("settled").addEventListener("change", () =>
  page.go({ settled: inputById("settled").checked ? "true" : null }),
);
byId("limit").addEventListener("change", () => page.go({ limit: inputById("limit").value }));
page.start();
