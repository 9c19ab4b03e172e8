// The search of the page, as stored in its URL.

import { scope } from "../lib/address.js";

/**
 * @typedef {object} Condition
 * @property {string} name the name of the parameter
 * @property {string} value
 */

/** The parameters that the node turns into TraceQL. */
const TRANSLATED = [
  "service",
  "operation",
  "tag",
  "contains",
  "value",
  "exists",
  "minDurationMs",
  "maxDurationMs",
  "status",
  "kind",
  "minSpanDurationMs",
  "maxSpanDurationMs",
  "text",
];

export const RANGES = [
  { last: "5m", label: "last 5 min" },
  { last: "15m", label: "last 15 min" },
  { last: "1h", label: "last hour" },
  { last: "6h", label: "last 6 hours" },
  { last: "24h", label: "last day" },
  { last: "7d", label: "last 7 days" },
];

const DEFAULT_LAST = "15m";

/** The format of times that the pages write. URLs may have others, such as `15m ago`, which only the node reads. */
const INSTANT = /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d/;

/**
 * @param {string | null} time
 * @returns {time is string}
 */
export function isInstant(time) {
  return time !== null && INSTANT.test(time);
}

export class Query {
  /** @param {URLSearchParams} parameters */
  constructor(parameters) {
    /** The conditions as TraceQL. */
    this.q = parameters.get("q") ?? "";
    /**
     * Further conditions, until the node has joined them with `q`.
     * @type {Condition[]}
     */
    this.added = TRANSLATED.flatMap((name) =>
      parameters.getAll(name).map((value) => ({ name, value })),
    );
    this.from = parameters.get("from");
    this.to = parameters.get("to");
    this.last = this.from ? null : (parameters.get("last") ?? DEFAULT_LAST);
    this.hasDropped = parameters.get("include") === "dropped";
    /** The id of a trace to which a span must have a link. */
    this.linkedTo = parameters.get("linkedTo");
    /** `failed`, `outliers`, `slow`, `all` or a box; `null` if the user has not chosen. */
    this.selected = parameters.get("selected");
    this.isLive = parameters.get("live") === "1";
    /** The matching spans that are listed for each set; `null` if the user has not chosen. */
    this.spans = parameters.get("spss");
    /** The step of series; `null` lets the node choose. */
    this.step = parameters.get("step");
    /** The query before the first click on a finding. Its traces are compared with if all of `q` are selected. */
    this.baseline = parameters.get("baseline");
    this.order = parameters.get("order");
    /** The attributes that the results show. */
    this.columns = parameters.getAll("column");
    this.groupBy = parameters.get("groupBy");
  }

  /** @returns {URLSearchParams} the parameters in the URL of the page */
  toAddress() {
    const query = this.filter();
    if (this.last === DEFAULT_LAST) query.delete("last");
    if (this.selected) query.set("selected", this.selected);
    if (this.isLive) query.set("live", "1");
    if (this.spans) query.set("spss", this.spans);
    const { step, baseline, order, groupBy } = this;
    for (const [name, value] of Object.entries({ step, baseline, order, groupBy })) {
      if (value) query.set(name, value);
    }
    for (const key of this.columns) query.append("column", key);
    return query;
  }

  /** @returns {URLSearchParams} the conditions and the time range */
  conditions() {
    const query = new URLSearchParams(this.q ? { q: this.q } : {});
    for (const { name, value } of this.added) query.append(name, value);
    for (const [name, value] of this.range()) query.set(name, value);
    return query;
  }

  /** @param {URLSearchParams} query gets the environment and the namespace of the page */
  scoped(query = this.conditions()) {
    return new URLSearchParams([...query, ...Object.entries(scope())]);
  }

  /** @returns {URLSearchParams} the parameters of searches and surveys */
  filter() {
    const query = this.scoped();
    if (this.hasDropped) query.set("include", "dropped");
    if (this.linkedTo) query.set("linkedTo", this.linkedTo);
    return query;
  }

  range() {
    const query = new URLSearchParams();
    if (this.last) query.set("last", this.last);
    if (this.from) query.set("from", this.from);
    if (this.to) query.set("to", this.to);
    return query;
  }

  /**
   * Replaces all conditions.
   * @param {string} q
   */
  replace(q) {
    this.q = q;
    this.added = [];
  }

  /** @param {{ last?: string, from?: string, to?: string }} range */
  setRange({ last, from, to }) {
    this.last = last ?? null;
    this.from = from ?? null;
    this.to = to ?? null;
    // A box in the heat map is meaningless in another time range.
    if (this.selected?.includes(",")) this.selected = null;
  }
}
