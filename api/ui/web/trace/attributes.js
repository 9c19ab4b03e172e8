// Lists of attributes, with their links.

import { address } from "../lib/address.js";
import { copyText } from "../lib/clipboard.js";
import { element, oneLine } from "../lib/dom.js";
import { groupsPage } from "../lib/links.js";
import { breakable, plainText, textNode, wholeText } from "../lib/values.js";
import { around } from "./range.js";

/** @typedef {import("../lib/types.js").KeyValue} KeyValue */
/** @typedef {(key: string, text: string) => Node[]} Ways The links of an attribute. */

/**
 * @param {string} title
 * @param {KeyValue[] | undefined} values
 * @param {Ways} [ways]
 */
export function section(title, values, ways) {
  if (!values || values.length === 0) return [];
  return [element("h3", {}, title), pairs(values, ways)];
}

/**
 * @param {import("./outline.js").Outline} outline
 * @param {number} row
 * @returns {Ways}
 */
export function waysFrom(outline, row) {
  return (key, text) => {
    const name = oneLine(key);
    const search = address("/", { tag: `${key}:${text}`, selected: "all" });
    const groups = groupsPage(outline.serviceName(row), outline.spanName(row), key);
    return around(outline.head, [
      element("a", { href: search, title: `Find traces with this ${name}` }, breakable(name)),
      element("a", { href: groups, class: "group", "aria-label": `Group by ${name}` }, "group by"),
    ]);
  };
}

/**
 * @param {KeyValue[]} values
 * @param {Ways} [ways]
 */
export function pairs(values, ways) {
  const list = element("dl");
  for (const { key, value } of values) {
    const [text, shown] = [plainText(value), wholeText(value)];
    const isShort = text && text.length + key.length < 1000;
    const title = ways && isShort ? ways(key, text) : [breakable(oneLine(key))];
    const content = element("dd", { class: "value" }, textNode(shown), copyButton(key, shown));
    list.append(element("div", { class: "entry" }, element("dt", {}, ...title), content));
  }
  return list;
}

/**
 * The attributes, after the conversation if the span has called a language model.
 * @param {import("../lib/types.js").Span} span
 * @param {Ways} ways
 */
export async function attributeNodes(span, ways) {
  const { attributes = [], events = [] } = span;
  const names = [...attributes.map(({ key }) => key), ...events.map(({ name }) => name ?? "")];
  const model = names.some((name) => /^(gen_ai|llm)\./.test(name))
    ? await import("./conversation.js").then((code) => code.conversation(span)).catch(() => null)
    : null;
  const { sent, rest } = Object.groupBy(attributes, (one) =>
    model?.used.has(one) ? "sent" : "rest",
  );
  const raw = sent
    ? [element("details", {}, element("summary", {}, "Messages as sent"), pairs(sent))]
    : [];
  return [...(model?.nodes ?? []), ...raw, ...section("Attributes", rest, ways)];
}

/**
 * @param {string} name
 * @param {string} text
 */
export function copyButton(name, text) {
  const label = `Copy ${oneLine(name)}`;
  const click = () => copyText(text, "Value");
  return element("button", {
    type: "button",
    class: "copy",
    title: label,
    "aria-label": label,
    click,
  });
}
