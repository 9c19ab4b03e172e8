// The search box at the top of each page. The node reads the text: a trace id opens its trace, anything else searches.

import { address, timeRange } from "./address.js";
import { ask, isWrongQuery, message } from "./api.js";
import { byId, inputById, notify } from "./dom.js";
import { sentence } from "./format.js";

/** @param {() => void} [search] given if the page has the editor, and searches itself */
export function startFinder(search) {
  const [form, input] = [/** @type {HTMLFormElement} */ (byId("find")), inputById("find-text")];
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    if (search) search();
    else if (input.value.trim()) open(input.value.trim());
  });
  form.addEventListener("keydown", (event) => {
    if (event.key !== "Enter" || event.shiftKey || event.isComposing || event.defaultPrevented)
      return;
    event.preventDefault();
    form.requestSubmit();
  });
  const complete = async () => {
    const { Editor } = await import("../search/editor.js");
    const editor = new Editor();
    if (input.matches(":focus")) editor.suggest(0);
  };
  // The box works without suggestions.
  if (!search) input.addEventListener("focus", () => complete().catch(() => {}), { once: true });
}

/** @param {string} text */
async function open(text) {
  try {
    /** @type {import("./types.js").Reading} */
    const { traceId, query } = await ask(address("/v1/query/read", { text, ...timeRange() }));
    location.assign(traceId ? address(`/trace/${traceId}`) : address("/", { q: query }));
  } catch (error) {
    // The search page shows the error at its place.
    if (isWrongQuery(error)) location.assign(address("/", { q: text }));
    else notify(sentence(message(error)));
  }
}
