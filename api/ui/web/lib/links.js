// The addresses of the pages of services, operations and groups.

import { address } from "./address.js";
import { element, foreign, oneLine } from "./dom.js";

/** Names that browsers and proxies leave alone in a path. They would resolve `..`, for example, even if it is encoded. */
const PLAIN = /^\w[\w.:@-]*$/;

/**
 * @param {string} name
 * @param {Record<string, string | null>} [values]
 */
export function servicePage(name, values = {}) {
  if (PLAIN.test(name)) return address(`/services/${name}`, values);
  return address("/services/-", { name, ...values });
}

/**
 * @param {string} service
 * @param {string} name may have `…` in place of ids
 */
export const operationPage = (service, name) => address("/operation", { service, name });

/** @param {string} name */
export function serviceLink(name) {
  return element("a", { class: "named", href: servicePage(name) }, foreign(oneLine(name)));
}

/**
 * The names of a service and of its operation, each as a link to its page.
 * @param {string} service
 * @param {string} name
 * @param {boolean} [isFolded] whether the name has `.{}` in place of numbers
 * @returns {[HTMLAnchorElement, string, HTMLAnchorElement]}
 */
export function placeLinks(service, name, isFolded) {
  const href = operationPage(service, isFolded ? name.replaceAll(".{}", ".…") : name);
  return [
    serviceLink(service),
    " ",
    element("a", { class: "named", href }, foreign(oneLine(name))),
  ];
}

/**
 * The address of the table that groups the spans of an operation by an attribute.
 * @param {string} service
 * @param {string} name
 * @param {string} key
 * @param {Record<string, string>} [range]
 */
export const groupsPage = (service, name, key, range) =>
  address("/operation", { service, name, groupBy: key, ...range });

/**
 * Gives links another time range than that of this page.
 * @template Part
 * @param {string} from
 * @param {string} to
 * @param {Part[]} parts links, and the texts between them
 */
export function during(from, to, parts) {
  for (const link of parts) {
    if (!(link instanceof HTMLAnchorElement)) continue;
    const query = new URLSearchParams(link.search);
    query.delete("last");
    query.set("from", from);
    query.set("to", to);
    link.search = String(query);
  }
  return parts;
}
