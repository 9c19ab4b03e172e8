// The node's hints about an answer, and the queries that it proposes instead.

import { byId, element, fill, prose, visible } from "../lib/dom.js";
import { sentence } from "../lib/format.js";

let drawn = "";

/**
 * @param {Pick<import("../lib/types.js").SearchAnswer, "hints" | "suggestions">} answer
 * @param {(query: string) => void} run
 */
export function drawHints({ hints = [], suggestions = [] }, run) {
  // The live view repeats its hints, which must neither take the focus from a button nor be read out again.
  const content = JSON.stringify([hints, suggestions]);
  if (content === drawn) return;
  drawn = content;
  const all = new Set([...hints, ...suggestions.map(({ hint }) => hint)]);
  const paragraphs = [...all].map((hint) => {
    const query = suggestions.find((suggestion) => suggestion.hint === hint)?.query;
    if (query === undefined) return element("p", {}, prose(sentence(hint)));
    const button = element(
      "button",
      { type: "button", class: "action", click: () => run(query) },
      "Run ",
      element("code", {}, visible(query)),
    );
    // A hint may end with its query, which the button shows.
    const text = hint.endsWith(`: ${query}`) ? hint.slice(0, -query.length - 2) : hint;
    return element("p", {}, prose(sentence(text)), button);
  });
  fill(byId("hints"), ...paragraphs);
}
