// The choice of the time range.

import { byId, element, fill, inputById } from "../lib/dom.js";
import { dayAndTime, dayOf, timeOfDay, typedInstant, ZONE } from "../lib/format.js";
import { isInstant, RANGES } from "./query.js";

/** @typedef {import("./query.js").Query} Query */

/** The option that opens the form for times. */
const OTHER = "other";
/** Length of a time with a precision of one second. */
const SECOND = "YYYY-MM-DDTHH:MM:SS".length;

export class TimeRange {
  /**
   * @param {Query} query
   * @param {() => void} changed
   */
  constructor(query, changed) {
    this.query = query;
    this.changed = changed;
    this.range = /** @type {HTMLSelectElement} */ (byId("range"));
    this.range.addEventListener("change", () => this.choose());
    byId("period").addEventListener("submit", (event) => this.setPeriod(event));
  }

  /** @param {Query} query */
  draw(query) {
    this.query = query;
    const options = RANGES.map(({ last, label }) => element("option", { value: last }, label));
    const { last, from, to } = query;
    if (!last || !RANGES.some((range) => range.last === last)) {
      const begin = isInstant(from) ? `${dayOf(from)} ${clock(from)}` : from;
      const text = last ? `last ${last}` : `${begin ?? ""} – ${clock(to) || "now"}`;
      options.push(element("option", { value: last ?? "fixed" }, text));
    }
    options.push(element("option", { value: OTHER }, "other times…"));
    fill(this.range, ...options);
    this.range.value = last ?? "fixed";
    // The live view always shows the last minute.
    this.range.disabled = query.isLive;
  }

  choose() {
    if (this.range.value === "fixed") return;
    byId("period").hidden = this.range.value !== OTHER;
    if (this.range.value === OTHER) {
      this.offerPeriod();
      return;
    }
    this.query.setRange({ last: this.range.value });
    this.changed();
  }

  /** Opens the form with the current range, or with the last hour. */
  offerPeriod() {
    const now = Date.now();
    const from = isInstant(this.query.from) ? this.query.from : now - 3_600_000;
    const to = isInstant(this.query.to) ? this.query.to : now;
    inputById("period-from").value = dayAndTime(from).slice(0, SECOND);
    inputById("period-to").value = dayAndTime(to).slice(0, SECOND);
    byId("period-zone").textContent = ZONE;
    inputById("period-from").focus();
  }

  /** @param {Event} event */
  setPeriod(event) {
    event.preventDefault();
    const [from, to] = ["period-from", "period-to"].map((id) => typedInstant(inputById(id).value));
    this.query.setRange({ from, to });
    byId("period").hidden = true;
    this.changed();
  }
}

/** @param {string | null} instant */
function clock(instant) {
  return isInstant(instant) ? timeOfDay(instant).slice(0, 8) : instant;
}
