// Gives the services of a trace their colours.

import { element, oneLine } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { serviceLink } from "../lib/links.js";
import { around } from "./range.js";

/** The colours `--service-N` of the style sheet. People cannot tell many more apart. */
const COLOURS = 8;

export class Colours {
  /**
   * The services with the most rows get one each. The name chooses it, so that a service looks the same in other
   * traces unless another one has taken its colour.
   * @param {string[]} names
   * @param {Int32Array} ofRows the service of each row
   */
  constructor(names, ofRows) {
    this.names = names;
    const rows = new Uint32Array(names.length);
    for (const service of ofRows) if (service >= 0) rows[service] += 1;
    const largest = [...names.keys()].sort((a, b) => rows[b] - rows[a]).slice(0, COLOURS);
    /** @type {Map<number, number>} */
    this.given = new Map();
    for (const service of largest.sort((a, b) => names[a].localeCompare(names[b], "en"))) {
      let colour = hash(names[service]) % COLOURS;
      while ([...this.given.values()].includes(colour)) colour = (colour + 1) % COLOURS;
      this.given.set(service, colour);
    }
  }

  /**
   * The name of the style sheet's variable with the colour of a service.
   * @param {number} service
   */
  variable(service) {
    return this.given.has(service) ? `--service-${this.given.get(service)}` : "--bar";
  }

  /** @param {Parameters<typeof around>[0]} trace */
  legend(trace) {
    const item = (/** @type {number} */ service, /** @type {string} */ name) => {
      const parts = service < 0 ? [name] : around(trace, [serviceLink(this.names[service])]);
      const node = element("li", { title: name }, ...parts);
      node.style.setProperty("--service", `var(${this.variable(service)})`);
      return node;
    };
    const items = [...this.given.keys()].map((one) => item(one, oneLine(this.names[one])));
    const rest = this.names.length - items.length;
    return rest > 0 ? [...items, item(-1, `${count(rest)} more`)] : items;
  }
}

/** @param {string} text */
function hash(text) {
  return [...text].reduce((sum, letter) => (sum * 31 + letter.charCodeAt(0)) % 65_521, 0);
}
