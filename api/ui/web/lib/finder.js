// The search box at the top of each page. The node reads the text: a trace id opens its trace, anything else searches.

import { address } from "./address.js";
import { ask, isWrongQuery, message } from "./api.js";
import { inputById, notify } from "./dom.js";
import { sentence } from "./format.js";

/**
 * Gets the typed text, its reading as TraceQL, and whether it is a whole query.
 * @typedef {(text: string, query: string, isWhole: boolean) => void} Search
 */

/** @type {Search} */
function openSearch(_, q) {
  location.assign(address("/", { q }));
}

/** @param {Search} [search] */
export function startFinder(search = openSearch) {
  const input = inputById("find-text");
  input.form?.addEventListener("submit", async (event) => {
    event.preventDefault();
    const text = input.value.trim();
    if (!text) return;
    try {
      /** @type {import("./types.js").Reading} */
      const { traceId, query, textIsQuery } = await ask(address("/v1/query/read", { text }));
      // The user has typed on, or an earlier answer for the same text has emptied the box.
      if (input.value.trim() !== text) return;
      if (traceId) {
        location.assign(address(`/trace/${traceId}`));
        return;
      }
      input.value = "";
      search(text, query, textIsQuery === true);
    } catch (error) {
      if (isWrongQuery(error)) {
        // The editor shows the error at its place.
        input.value = "";
        search(text, text, true);
      } else {
        notify(sentence(message(error)));
      }
    }
  });
}
