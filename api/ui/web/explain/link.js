// The link from other pages to this one.

import { address } from "../lib/address.js";
import { element } from "../lib/dom.js";

/**
 * @param {Record<string, string | null | undefined>} values its conditions, and its times unless they are those of this page
 */
export function whatChanged(values) {
  return element("a", { href: address("/explain", values) }, "What changed?");
}
