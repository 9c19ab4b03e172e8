// "Group by" on the pages of a service and of an operation. Its code is loaded when it is used.

import { parameters } from "../lib/address.js";
import { byId } from "../lib/dom.js";

/**
 * @param {import("../counts/page.js").CountsPage} page
 * @param {string} q the spans of the page
 * @param {import("../counts/page.js").Reading} reading
 */
export async function offerGroups(page, q, { range, signal }) {
  const [place, key] = [byId("grouped"), parameters().get("groupBy")];
  const regroup = (/** @type {string | null} */ groupBy) => page.go({ groupBy });
  byId("group").onclick = async () => (await import("./picker.js")).pickKey("Group by", regroup);
  place.hidden = !key;
  if (key) (await import("./table.js")).drawGroups(place, { q, key, range, signal }, regroup);
}
