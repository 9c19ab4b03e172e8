// The page that compares a period with an earlier one: the choice of both, and the parts of the answer.

import { CountsPage } from "../counts/page.js";
import { here, parameters } from "../lib/address.js";
import { copy } from "../lib/clipboard.js";
import { byId, element, fill, foreign, oneLine, prose } from "../lib/dom.js";
import { count, sentence, ZONE } from "../lib/format.js";
import { during } from "../lib/links.js";

import { stamp } from "../search/series/scale.js";
import { causeItems } from "./causes.js";
import { drawChart, timesOf } from "./chart.js";
import { callTree, operationTable } from "./tables.js";

/** @typedef {import("./types.js").Explanation} Explanation */

const DAY_MS = 86_400_000;
const LONGEST_TIMEOUT_MS = "60000";
const CONDITIONS = ["service", "operation", "q"];
const BASELINE = ["baselineFrom", "baselineTo"];
const CUT = " There was too much to show. Choose an operation to see the rest.";

/** @type {Explanation | undefined} */
let shown;

class ExplainPage extends CountsPage {
  /**
   * Another period gets the baseline just before it, unless one is named.
   * @override
   * @param {Parameters<CountsPage["go"]>[0]} changes
   */
  go(changes) {
    super.go("from" in changes ? { baselineFrom: null, baselineTo: null, ...changes } : changes);
  }

  /** @override */
  copyLink() {
    copy(here({ ...Object.fromEntries(parameters()), ...(shown && fixed(timesOf(shown))) }));
  }
}

/**
 * The parameters for two periods.
 * @param {import("./chart.js").Times} times
 */
function fixed(times) {
  const [baselineFrom, baselineTo, from, to] = times.flat().map((at) => new Date(at).toISOString());
  return { last: null, from, to, baselineFrom, baselineTo };
}

/** @param {import("../counts/page.js").Reading} reading */
async function draw(reading) {
  const query = parameters();
  drawChoices();
  const chosen = [...CONDITIONS, ...BASELINE].map((name) => [name, query.get(name)]);
  /** @type {Explanation} */
  const answer = await reading.ask("/v1/explain", {
    ...Object.fromEntries(chosen),
    timeoutMs: LONGEST_TIMEOUT_MS,
    // Times that the user has set are compared as they are.
    findOnset: ["from", ...BASELINE].some((name) => query.has(name)) ? null : "true",
  });
  await drawChart(answer, reading.signal, (times) => page.go(fixed(times)));
  shown = answer;
  drawChoices();
  fill(byId("verdict"), foreign(oneLine(answer.summary)));
  byId("verdict").classList.toggle("error", answer.verdict === "too_few_traces");
  fill(byId("causes"), ...causeItems(answer));
  fill(byId("hints"), ...answer.hints.map((hint) => element("p", {}, prose(sentence(hint)))));
  fill(byId("tree"), ...callTree(answer.tree));
  const narrowed = (/** @type {Record<string, string>} */ to) =>
    here({ ...Object.fromEntries(query), ...to });
  fill(byId("operations"), ...operationTable(answer.operations, narrowed));
  const vanished = document.querySelectorAll("th:has(.vanished) a");
  during(answer.baseline.from, answer.period.to, [...vanished]);
  return `Compared ${side(answer.period)} with ${side(answer.baseline)}, in ${ZONE}.${answer.isCut ? CUT : ""}`;
}

/** @param {import("./types.js").Period} period */
function side({ from, to, read, traces }) {
  const [start, end] = [from, to].map((time) => stamp(Date.parse(time)));
  const range = `${start} to ${end.startsWith(start.slice(0, 5)) ? end.slice(6) : end}`;
  return `${count(read)} of ${count(traces)} traces (${range})`;
}

function drawChoices() {
  const [baseline, period] = shown ? timesOf(shown) : [];
  const hasBaseline = BASELINE.some((name) => parameters().has(name));
  const buttons = Object.entries({
    "just before": 0,
    yesterday: DAY_MS,
    "last week": 7 * DAY_MS,
  }).map(([label, back]) => {
    const click = () =>
      page.go(
        back && period
          ? fixed([period.map((at) => at - back), period])
          : { baselineFrom: null, baselineTo: null },
      );
    const isChosen =
      hasBaseline && baseline && period ? period[0] - baseline[0] === back : !hasBaseline && !back;
    const state = { "aria-pressed": String(isChosen), disabled: back > 0 && !period };
    return element(
      "button",
      { id: `back-${back}`, type: "button", class: "action", click, ...state },
      label,
    );
  });
  const focused = byId("baselines").querySelector(":focus")?.id;
  fill(byId("baselines"), element("span", { class: "soft" }, "Compare with"), ...buttons);
  if (focused) byId(focused).focus();
  fill(byId("conditions"), ...CONDITIONS.map(removal));
}

/** @param {string} name */
function removal(name) {
  const value = parameters().get(name);
  if (!value) return null;
  const [text, click] = [oneLine(value), () => page.go({ [name]: null })];
  return element(
    "button",
    { type: "button", class: "boxed", "aria-label": `Remove ${text}`, click },
    foreign(text),
    " ×",
  );
}

const page = new ExplainPage(draw);
page.start();
