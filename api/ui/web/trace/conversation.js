// The call of a language model: its model, tokens and messages. Only such a span loads this file.

import { element, foreign, oneLine } from "../lib/dom.js";
import { counted } from "../lib/format.js";
import { plainText, textNode } from "../lib/values.js";
import { readMessages } from "./messages.js";

/** A longer message is folded. */
const MAX_LETTERS = 1000;

/**
 * @param {import("../lib/types.js").Span} span
 * @returns the section, and the attributes that it replaces
 */
export function conversation(span) {
  const values = new Map(span.attributes?.map(({ key, value }) => [key, plainText(value)]));
  const first = (/** @type {string[]} */ ...keys) =>
    keys.map((key) => values.get(key)).find(Boolean);
  /** @type {(side: string, older: string) => string} */
  const tokens = (side, older) => {
    const number = Number(
      first(
        `gen_ai.usage.${side}_tokens`,
        `gen_ai.usage.${older}_tokens`,
        `llm.token_count.${older}`,
      ),
    );
    return number >= 0 ? counted(number, `${side} token`) : "";
  };
  const model = first("gen_ai.response.model", "gen_ai.request.model", "llm.model_name");
  const facts = [model, tokens("input", "prompt"), tokens("output", "completion")].filter(Boolean);
  const { messages, used } = readMessages(span);
  const items = messages.map(({ role, text }) =>
    element(
      "li",
      {},
      element("b", {}, foreign(oneLine(role))),
      text.length > MAX_LETTERS ? textNode(text) : foreign(text),
    ),
  );
  const nodes = [];
  if (facts.length > 0) nodes.push(element("p", {}, foreign(facts.join(" · "))));
  if (items.length > 0)
    nodes.push(element("ol", { class: "messages", "aria-label": "Conversation" }, ...items));
  if (nodes.length > 0) nodes.unshift(element("h3", {}, "Language model"));
  return { nodes, used };
}
