// Long lists that grow on demand, and the tables that hold what the chart draws.

import { element, fill, foreign } from "../../lib/dom.js";
import { count, ZONE } from "../../lib/format.js";
import { spanAddress } from "../../lib/span.js";
import { amount, stamp } from "./scale.js";

/** Items that one click adds to a list. */
const MORE_ITEMS = 250;
/** Most columns of the table of values. A histogram of durations has fewer buckets. */
const MAX_COLUMNS = 48;

/**
 * Appends the first items to `list`.
 * @template Item
 * @param {HTMLElement} list
 * @param {Item[]} items
 * @param {(item: Item, at: number) => HTMLElement} draw
 * @param {number} [first]
 * @returns {HTMLElement} the button that appends more
 */
export function growing(list, items, draw, first = MORE_ITEMS) {
  const add = (/** @type {number} */ more) => {
    const shown = list.childElementCount;
    list.append(...items.slice(shown, shown + more).map((item, at) => draw(item, shown + at)));
    const rest = items.length - list.childElementCount;
    button.hidden = rest === 0;
    button.textContent = `Show more (${count(rest)} left)`;
  };
  const button = element("button", {
    type: "button",
    class: "action more",
    click: () => add(MORE_ITEMS),
  });
  add(first);
  return button;
}

/** A section whose content is built when it is opened. */
export class Fold {
  /** @param {string} title */
  constructor(title) {
    this.content = element("div");
    this.node = element(
      "details",
      { toggle: () => this.draw() },
      element("summary", {}, title),
      this.content,
    );
    /** @type {() => (Node | null)[]} */
    this.build = () => [];
  }

  /** @param {() => (Node | null)[]} build */
  set(build) {
    this.build = build;
    this.draw();
  }

  draw() {
    fill(this.content, ...(this.node.open ? this.build() : []));
  }
}

/**
 * @param {import("./figures.js").Figure} figure
 * @param {import("./grid.js").Steps} steps
 */
export function valueTable({ columns, unit }, { first, stepMs, count: length }) {
  const shown = columns.slice(0, MAX_COLUMNS);
  const head = element(
    "tr",
    {},
    element("th", { scope: "col" }, `Step until (${ZONE})`),
    ...shown.map(({ name }) => element("th", { scope: "col", class: "number" }, foreign(name))),
  );
  const body = element("tbody");
  const more = growing(body, Array.from({ length }), (_, step) =>
    element(
      "tr",
      {},
      element("th", { scope: "row" }, stamp(first + step * stepMs)),
      ...shown.map(({ values }) => element("td", { class: "number" }, amount(values[step], unit))),
    ),
  );
  const table = element("table", {}, element("thead", {}, head), body);
  const cut = `These are the first ${MAX_COLUMNS} of ${count(columns.length)} columns. The legend picks other series.`;
  return [
    columns.length > shown.length ? element("p", { class: "soft" }, cut) : null,
    element("div", { class: "scroll", tabindex: 0, role: "group", "aria-label": "Values" }, table),
    more,
  ];
}

/**
 * @param {(import("./chart.js").Exemplar & { name: string })[]} exemplars
 * @param {boolean} areDurations
 */
export function exemplarList(exemplars, areDurations) {
  const list = element("ol", { class: "exemplars" });
  const newest = exemplars.toSorted((a, b) => Date.parse(b.time) - Date.parse(a.time));
  const more = growing(list, newest, ({ traceId, spanId, time, value, name }) =>
    element(
      "li",
      {},
      element(
        "a",
        { href: spanAddress(traceId, spanId) },
        `${stamp(Date.parse(time))} ${traceId.slice(0, 8)}`,
      ),
      areDurations ? ` ${amount(value, "seconds")} ` : " ",
      foreign(name, "soft"),
    ),
  );
  return [list, more];
}
