// The search of the page, as stored in its URL.

/**
 * @typedef {object} Condition
 * @property {string} name the name of the parameter
 * @property {string} value
 */

/** The kinds of conditions that need no TraceQL, in display order, with their labels. */
export const KINDS = [
  { name: "service", label: "service" },
  { name: "operation", label: "operation" },
  { name: "tag", label: "attribute" },
  { name: "contains", label: "contains the text" },
  { name: "value", label: "any attribute is" },
  { name: "exists", label: "has the attribute" },
  { name: "minDurationMs", label: "takes at least (ms)" },
  { name: "maxDurationMs", label: "takes at most (ms)" },
  { name: "status", label: "span status" },
  { name: "kind", label: "span kind" },
  { name: "minSpanDurationMs", label: "a span takes at least (ms)" },
  { name: "maxSpanDurationMs", label: "a span takes at most (ms)" },
];

/** The parameters that the node turns into TraceQL. */
const TRANSLATED = [...KINDS.map(({ name }) => name), "text"];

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
    /** `failed`, `slow`, `all` or a box; `null` if the user has not chosen. */
    this.selected = parameters.get("selected");
    this.isLive = parameters.get("live") === "1";
    /** The matching spans that are listed for each set; `null` if the user has not chosen. */
    this.spans = parameters.get("spss");
    /** The step of series; `null` lets the node choose. */
    this.step = parameters.get("step");
  }

  /** @returns {URLSearchParams} the parameters in the URL of the page */
  toAddress() {
    const query = this.filter();
    if (this.last === DEFAULT_LAST) query.delete("last");
    if (this.selected) query.set("selected", this.selected);
    if (this.isLive) query.set("live", "1");
    if (this.spans) query.set("spss", this.spans);
    if (this.step) query.set("step", this.step);
    return query;
  }

  /** @returns {URLSearchParams} the conditions and the time range */
  conditions() {
    const query = new URLSearchParams(this.q ? { q: this.q } : {});
    for (const { name, value } of this.added) query.append(name, value);
    for (const [name, value] of this.range()) query.set(name, value);
    return query;
  }

  /** @returns {URLSearchParams} the parameters of searches and surveys */
  filter() {
    const query = this.conditions();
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
