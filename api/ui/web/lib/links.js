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
 */
export function placeLinks(service, name) {
  const href = operationPage(service, name);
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
 */
export const groupsPage = (service, name, key) =>
  address("/operation", { service, name, groupBy: key });
