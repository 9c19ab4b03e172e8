// Reads the messages of a language model in the forms of OpenTelemetry, OpenLLMetry and OpenInference.

import { wholeText } from "../lib/values.js";

/** @typedef {import("../lib/types.js").KeyValue} KeyValue */
/** @typedef {{ role: string, text: string }} Message */

/** In the order of a conversation: the role unless one is named, and the keys that may have the messages. */
const SOURCES = [
  ["system", "gen_ai.system_instructions"],
  ["user", "gen_ai.input.messages", "gen_ai.prompt", "llm.input_messages"],
  ["assistant", "gen_ai.output.messages", "gen_ai.completion", "llm.output_messages"],
];
const EVENT = /^gen_ai\.(?:(\w+)\.message|choice)$/;

/**
 * @param {import("../lib/types.js").Span} span
 * @returns the messages, and the attributes that they come from
 */
export function readMessages({ attributes = [], events = [] }) {
  const all = [...attributes, ...events.flatMap((event) => event.attributes ?? [])];
  /** @type {Set<KeyValue>} */
  const used = new Set();
  const messages = SOURCES.flatMap(([role, ...keys]) => {
    for (const name of keys) {
      const whole = all.find(({ key }) => key === name);
      const numbered = all.filter(({ key }) => key.split(/\.\d+\./)[0] === name && key !== name);
      const list = whole ? parsed(wholeText(whole.value)) : nested(numbered, name.length + 1);
      const found = Array.isArray(list) ? list.flatMap((one) => message(one, role)) : [];
      if (found.length === 0) continue;
      for (const pair of whole ? [whole] : numbered) used.add(pair);
      return found;
    }
    return [];
  });
  return { messages: messages.length > 0 ? messages : events.flatMap(ofEvent), used };
}

/** @param {import("../lib/types.js").SpanEvent} event */
function ofEvent({ name = "", attributes = [] }) {
  const match = EVENT.exec(name);
  if (!match) return [];
  const fields = nested(attributes, 0);
  return message(parsed(fields.gen_ai?.event?.content) ?? fields, match[1] ?? "assistant");
}

/**
 * The list or map that a text holds as JSON. Everything else stays as it is.
 * @param {any} value
 */
function parsed(value) {
  try {
    return /^\s*[[{]/.test(value) ? JSON.parse(value) : value;
  } catch {
    return value;
  }
}

/**
 * Turns keys such as `0.tool_calls.0.name` into lists and maps.
 * @param {KeyValue[]} pairs
 * @param {number} skip the letters at the start of each key that are already read
 * @returns {any}
 */
function nested(pairs, skip) {
  const leaf = pairs.find(({ key }) => key.length < skip);
  if (leaf) return wholeText(leaf.value);
  const groups = [...Map.groupBy(pairs, ({ key }) => key.slice(skip).split(".")[0])];
  const fields = Object.fromEntries(
    groups.map(([name, group]) => [name, nested(group, skip + name.length + 1)]),
  );
  return groups.every(([name]) => /^\d+$/.test(name)) ? Object.values(fields) : fields;
}

/**
 * @param {any} sent
 * @param {string} role
 * @returns {Message[]}
 */
function message(sent, role) {
  // An SDK without maps in attributes may send each message as JSON.
  const body =
    parsed(sent)?.role && !sent.message ? parsed(sent) : (parsed(sent?.message) ?? sent ?? "");
  // JSON in the content is a list of parts, or else data that is shown as it was sent.
  const content = parsed(body.content)?.[0]?.type ? parsed(body.content) : body.content;
  const isBare = typeof body === "string" || Array.isArray(body);
  const parts = isBare ? [body] : [body.parts, body.contents ?? content, parsed(body.tool_calls)];
  const lack = body.finish_reason && `(no content: ${asText(body.finish_reason)})`;
  const text = parts.flat().map(partText).filter(Boolean).join("\n") || lack;
  return text ? [{ role: asText(body.role ?? role), text }] : [];
}

/** @param {any} sent */
function partText(sent) {
  const part = sent?.message_content ?? sent?.tool_call ?? sent ?? "";
  const call = parsed(part.function) ?? part;
  const input = call.arguments ?? call.input;
  if (call.name && (input || part.type === "tool_call"))
    return `Calls ${asText(call.name)}(${asText(input)})`;
  if (part.type === "tool_call_response") return asText(part.response ?? part.result);
  if (part.type === "reasoning") return `Reasoning: ${asText(part.content ?? part.text)}`;
  if (part.type === "blob") return `(${asText(part.mime_type ?? "file")})`;
  return asText(part.type === "text" ? (part.content ?? part.text) : part);
}

/** @param {unknown} value */
const asText = (value) => (typeof value === "string" ? value : (JSON.stringify(value) ?? ""));
