// The common part of the pages of counts and of the doctor: the time range, the requests, and the line that says what
// they cover.

import { address, here, parameters, scope, setParameters } from "../lib/address.js";
import { ask, isAbort, message } from "../lib/api.js";
import { copy } from "../lib/clipboard.js";
import { byId, element, fill, inputById, prose } from "../lib/dom.js";
import { sentence } from "../lib/format.js";
import { startFrame } from "../lib/frame.js";
import { listen } from "../lib/keys.js";
import { missing } from "../lib/receipt.js";
import { offerScopes } from "../lib/scope.js";
import { Query } from "../search/query.js";
import { TimeRange } from "../search/range.js";
import { offerOwnScopes } from "./elsewhere.js";
import { lengthOf, Period } from "./period.js";
import { scoped } from "./scopes.js";
import { stepFor } from "./step.js";

/** @typedef {import("../lib/types.js").Receipt} Receipt */
/** @typedef {import("./types.js").Statistics} Statistics */
/** @typedef {Record<string, string | string[] | null | undefined>} Values A list repeats its parameter. */

/** The most series that a node returns. */
const MAX_SERIES = "2000";

/** The requests of one drawing of a page. They run one after the other, and later ones get the range of the first. */
export class Reading {
  /**
   * @param {URLSearchParams} range
   * @param {AbortSignal} signal
   */
  constructor(range, signal) {
    this.range = range;
    this.signal = signal;
    /** @type {Receipt[]} */
    this.receipts = [];
    /** @type {string[] | undefined} The hints of the counts, once some were read. */
    this.hints = undefined;
  }

  /**
   * @template {{ receipt: Receipt }} Answer
   * @param {string} path
   * @param {Values} values
   * @returns {Promise<Answer>}
   */
  async ask(path, values) {
    const [first] = this.receipts;
    const query = new URLSearchParams(first ? { from: first.from, to: first.to } : this.range);
    for (const [name, value] of Object.entries({ ...scope(), ...values })) {
      for (const one of [value].flat()) query.append(name, one ?? "");
    }
    /** @type {Answer} */
    const answer = await ask(address(path, query), { signal: this.signal });
    this.signal.throwIfAborted();
    this.receipts.push(answer.receipt);
    return answer;
  }

  /**
   * @param {Values} values
   * @param {string[]} [by]
   * @returns {Promise<Statistics>}
   */
  statistics(values, by = []) {
    return this.counts("statistics", { limit: MAX_SERIES, ...values, ...scoped(by) });
  }

  /**
   * @param {string | null} service
   * @param {string[]} [by]
   * @returns {Promise<import("./types.js").ServiceMap>}
   */
  map(service, by = []) {
    return this.counts("map", { service, ...scoped(by) });
  }

  /**
   * Asks for counts. The first answer is the subject of the page, so its hints are shown.
   * @template {{ receipt: Receipt, hints?: string[] }} Answer
   * @param {string} route
   * @param {Values} values
   * @returns {Promise<Answer>}
   */
  async counts(route, values) {
    /** @type {Answer} */
    const answer = await this.ask(`/v1/services/${route}`, values);
    if (this.receipts.length === 1) this.hints = answer.hints ?? [];
    return answer;
  }

  /**
   * The parameter `step` that divides the range into at most `most` steps.
   * @param {number} most
   */
  async step(most) {
    const known = lengthOf(this.range);
    if (known) return stepFor(known, most);
    const { receipt } = await this.statistics({ limit: "1" });
    // The step may widen the range further.
    this.receipts = [];
    return stepFor(Date.parse(receipt.to) - Date.parse(receipt.from), most);
  }

  /** @param {{ receipt: Receipt, stepMs?: number }} answer */
  period(answer) {
    return new Period(answer, !this.range.has("to"));
  }
}

export class CountsPage {
  /**
   * @param {(reading: Reading) => Promise<string>} draw fills the page, and returns the sentence above it
   */
  constructor(draw) {
    this.draw = draw;

    this.running = new AbortController();
    /** @type {Receipt | undefined} */
    this.receipt = undefined;
    byId("bar").append(...this.controls());
    byId("bar").after(periodForm());
    this.range = new TimeRange(new Query(parameters()), () => {
      const { last, from, to } = this.range.query;
      this.go({ last, from, to });
    });
  }

  controls() {
    const button = (/** @type {string} */ text, /** @type {() => void} */ click) =>
      element("button", { type: "button", class: "action", click }, text);
    return [
      button("Refresh", () => this.run()),
      button("Copy link", () => this.copyLink()),
      element("select", {
        id: "scopes",
        "aria-label": "Environment and namespace",
        autocomplete: "off",
      }),
      element("select", { id: "range", "aria-label": "Time range" }),
    ];
  }

  /** @param {import("../lib/keys.js").Key[]} [keys] */
  start(keys = []) {
    startFrame();
    offerScopes().then(offerOwnScopes);
    addEventListener("popstate", () => this.run());
    listen([
      ...keys,
      { keys: ["r"], does: "refresh", press: () => this.run() },
      { keys: ["y"], does: "copy the link, with fixed times", press: () => this.copyLink() },
    ]);
    this.run();
  }

  /**
   * Changes parameters with a new entry in the browser's history, and draws the page again.
   * @param {Parameters<typeof setParameters>[0]} changes
   */
  go(changes) {
    history.pushState(null, "", location.href);
    setParameters(changes);
    this.run();
  }

  copyLink() {
    const query = parameters();
    if (this.receipt) {
      query.delete("last");
      query.set("from", this.receipt.from);
      query.set("to", this.receipt.to);
    }
    copy(here(query));
  }

  async run() {
    this.running.abort();
    this.running = new AbortController();
    const query = new Query(parameters());
    this.range.draw(query);
    const reading = new Reading(query.range(), this.running.signal);
    const content = byId("content");
    content.classList.add("waiting");
    this.receipt = undefined;
    try {
      const summary = await this.draw(reading);
      const lacks = new Set(reading.receipts.map(missing).filter((text) => text !== null));
      const errors = [...lacks].map((text) =>
        element("span", { class: "error" }, " ", prose(text)),
      );
      fill(byId("summary"), summary, ...errors);
      if (reading.hints) {
        const hints = reading.hints.map((hint) => element("p", {}, prose(sentence(hint))));
        fill(byId("scope"), ...hints);
      }
      [this.receipt] = reading.receipts;
      content.hidden = false;
    } catch (error) {
      if (isAbort(error) || reading.signal.aborted) return;
      fill(byId("summary"), element("span", { class: "error" }, prose(sentence(message(error)))));
      // The figures on the page would answer another question.
      content.hidden = true;
    }
    content.classList.remove("waiting");
  }
}

/** The form that `TimeRange` opens for other times. */
function periodForm() {
  const time = (/** @type {string} */ id) =>
    element("input", { id, type: "datetime-local", step: 1, required: true });
  return element(
    "form",
    { id: "period", hidden: true },
    element("label", {}, "From ", time("period-from")),
    element("label", {}, "to ", time("period-to")),
    element("span", { id: "period-zone", class: "soft" }),
    element("button", { type: "submit", class: "boxed" }, "Show"),
  );
}

/**
 * Connects the field `filter` with the parameter of that name.
 * @param {() => void} changed
 * @returns {import("../lib/keys.js").Key}
 */
export function startFilter(changed) {
  const field = inputById("filter");
  const restore = () => {
    field.value = parameters().get("filter") ?? "";
  };
  restore();
  addEventListener("popstate", restore);
  field.addEventListener("input", () => {
    setParameters({ filter: field.value });
    changed();
  });
  return { keys: ["f"], does: "filter by name", press: () => field.focus() };
}

/** @param {string} name */
export function passesFilter(name) {
  return name.toLowerCase().includes(inputById("filter").value.trim().toLowerCase());
}
