// The first thing on the first page: what has changed in its time range, or that nothing did.

import { address, scope } from "../lib/address.js";
import { ask, message } from "../lib/api.js";
import { byId, element, fill, foreign, oneLine, prose } from "../lib/dom.js";
import { counted, dayAndTime, dayOf, sentence, ZONE } from "../lib/format.js";
import { missing } from "../lib/receipt.js";

/** @typedef {import("../explain/types.js").Explanation} Explanation */

export class Changes {
  constructor() {
    this.place = byId("changes");
    /** The range and the scope that are shown or were asked for. Another selection needs no other answer. */
    this.asked = "";
    this.running = new AbortController();
  }

  /**
   * Takes its room before any answer, so that nothing below it moves.
   * @param {URLSearchParams | null} range `null` hides it
   */
  prepare(range) {
    this.place.hidden = !range;
    if (String(range) === this.asked) return;
    this.running.abort();
    this.asked = "";
    fill(this.place, element("h2", { class: "soft" }, "Looking for what has changed…"));
  }

  /** @param {URLSearchParams} range */
  async load(range) {
    if (this.place.hidden || this.asked) return;
    this.asked = String(range);
    this.running = new AbortController();
    const { signal } = this.running;
    const explaining = explain(Object.fromEntries(range), signal);
    const parts = await explaining
      .then(described)
      .catch((error) => [
        element("h2", {}, "The search for changes has failed."),
        element("p", { class: "error" }, prose(sentence(message(error)))),
      ]);
    if (signal.aborted) return;
    fill(this.place, ...parts);
    await this.addLosses(signal);
    const other = await explaining.then((it) => otherIncident(it, signal)).catch(() => null);
    if (other && !signal.aborted) this.place.append(other);
  }

  /** @param {AbortSignal} signal */
  async addLosses(signal) {
    /** @type {import("../limits/main.js").Tenant | null} */
    const tenant = await ask(address("/v1/tenant"), { signal }).catch(() => null);
    if (!tenant?.failedTracesOverBudget) return;
    const text = `The daily budget has dropped at least ${counted(tenant.failedTracesOverBudget, "failed trace")} in the last 24 hours.`;
    this.place.append(element("a", { class: "error", href: address("/limits") }, text));
  }
}

/** @type {(range: Record<string, string>, signal: AbortSignal) => Promise<Explanation>} */
const explain = (range, signal) =>
  ask(address("/v1/explain", { ...range, findOnset: "true" }), { signal });

/** @param {Explanation} answer */
async function described(answer) {
  const causes =
    answer.causes.length > 0 ? (await import("../explain/causes.js")).causeItems(answer) : [];
  const { period, baseline, verdict, isOver } = answer;
  const [now, before] = [period, baseline].map(({ from, to }) =>
    minute(from) === minute(to) ? `a part of ${minute(to)}` : `${minute(from)} to ${minute(to)}`,
  );
  const times = {
    from: period.from,
    to: period.to,
    baselineFrom: baseline.from,
    baselineTo: baseline.to,
  };
  const details = element("a", { href: address("/explain", times) }, "Details");

  const subject = causes.length > 1 ? "The clearest change" : "This";
  const title = answer.isOnset ? `${subject} began at about ${minute(period.from)}. ` : "";
  const doubts = verdict === "too_few_traces" ? answer.hints.map(sentence) : [];
  return [
    element(
      "div",
      { class: "head" },
      element(
        "h2",
        {},
        isOver ? `Over since about ${minute(period.to)}: ` : null,
        foreign(oneLine(answer.summary)),
      ),
      element("p", { class: "soft" }, `${title}Compared ${now} with ${before} ${ZONE}. `, details),
    ),
    element("ol", { class: "causes" }, ...causes),
    ...[answer.receipt.complete ? null : missing(answer.receipt), ...doubts].map(
      (text) => text && element("p", { class: "soft" }, prose(text)),
    ),
  ];
}

/**
 * Counts also stand out by chance, so another time is named only if its own page has a cause.
 * @param {Explanation} answer
 * @param {AbortSignal} signal
 */
async function otherIncident({ alsoUnusual }, signal) {
  if (!alsoUnusual) return null;
  const [from, to] = alsoUnusual;
  const [cause] = (await explain({ ...scope(), from, to }, signal)).causes;
  if (!cause) return null;
  const link = element(
    "a",
    { href: address("/", { from, to }) },
    `${minute(from)} to ${minute(to)}`,
  );
  return element(
    "p",
    {},
    "Something also changed from ",
    link,
    " in ",
    foreign(oneLine(cause.service)),
    ".",
  );
}

/** @param {string} instant */
function minute(instant) {
  return dayAndTime(instant).slice(dayOf(instant) === dayOf(Date.now()) ? 11 : 5, 16);
}
