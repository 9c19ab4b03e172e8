// Links from a span to other tools, such as its logs. The node has checked their templates: the first part fixes the
// scheme and the host (`storage/model/src/control/settings/span_links`).

import { address } from "../lib/address.js";
import { ask, message } from "../lib/api.js";
import { element, foreign } from "../lib/dom.js";
import { nanosOf } from "../lib/format.js";
import { session, tenantOf } from "../lib/session.js";
import { plainText } from "../lib/values.js";

/** @typedef {string | { field: string, escapes: (keyof typeof ESCAPES)[] }} Part */
/** @typedef {{ name: string, marginMs: number, parts: Part[] }} Template */
/**
 * @typedef {object} Subject
 * @property {import("../lib/types.js").Span} span
 * @property {import("../lib/types.js").KeyValue[] | undefined} resource
 * @property {string} service
 * @property {{ startTime: string, durationNanos: number }} trace
 */

const ESCAPES = {
  json: (/** @type {string} */ text) => JSON.stringify(text).slice(1, -1),
  rison: (/** @type {string} */ text) => text.replace(/[!']/g, "!$&"),
};
/** @type {Record<string, bigint>} */
const UNIT_NANOS = { s: 1_000_000_000n, ms: 1_000_000n, ns: 1n };
/** Browsers resolve `.` and `..` in a path even if they are encoded, so such a value would lead to another path. */
const DOT_SEGMENT = /^[^?#]*\/(\.|%2e){1,2}([/?#]|$)/i;

/** @returns {Promise<(subject: Subject) => Node[]>} a function that draws the links of a span */
export async function loadLinks() {
  try {
    /** @type {{ links: Template[] }} */
    const { links } = await ask(address("/v1/links"));
    const known = await session;
    const tenant = known && tenantOf(known);
    return (subject) => links.map((template) => link(template, subject, tenant));
  } catch (error) {
    return () => [element("span", { class: "error" }, `Links are missing: ${message(error)}`)];
  }
}

/**
 * @param {Template} template
 * @param {Subject} subject
 * @param {string | null} tenant
 */
function link({ name, marginMs, parts }, subject, tenant) {
  const absent = (/** @type {string} */ why) =>
    element("span", { class: "soft" }, foreign(`${name} (${why})`));
  let href = "";
  for (const part of parts) {
    if (typeof part === "string") {
      href += part;
      continue;
    }
    const value = part.field === "tenant" ? tenant : fieldValue(part.field, subject, marginMs);
    if (!value) return absent(`needs ${part.field}`);
    href += encode(part.escapes.reduce((text, kind) => ESCAPES[kind](text), value));
  }
  const isValid = /^https?:\/\//.test(href) && !DOT_SEGMENT.test(href) && URL.canParse(href);
  if (!isValid) return absent("no valid address");
  return element("a", { href, target: "_blank", rel: "noopener noreferrer" }, foreign(name));
}

/**
 * @param {string} field
 * @param {Subject} subject
 * @param {number} marginMs
 */
function fieldValue(field, { span, resource, service, trace }, marginMs) {
  const [, scope, key] = /^(span|resource)\.(.+)$/s.exec(field) ?? [];
  if (scope) {
    const attributes = scope === "span" ? span.attributes : resource;
    return plainText(attributes?.find((one) => one.key === key)?.value);
  }
  const [, ofTrace, edge, unit] = /^(trace_)?(start|end)(?:_(s|ms|ns))?$/.exec(field) ?? [];
  if (!edge)
    return { trace_id: span.traceId, span_id: span.spanId, name: span.name, service }[field];
  const start = ofTrace ? nanosOf(trace.startTime) : BigInt(span.startTimeUnixNano);
  const end = ofTrace ? start + BigInt(trace.durationNanos) : BigInt(span.endTimeUnixNano ?? 0);
  const [margin, size] = [BigInt(marginMs) * UNIT_NANOS.ms, UNIT_NANOS[unit ?? "ms"]];
  // The end is rounded up, so that the range contains the span in every unit.
  const nanos =
    edge === "start" ? start - margin : (end > start ? end : start) + margin + size - 1n;
  return unit ? String(nanos / size) : new Date(Number(nanos / size)).toISOString();
}

/**
 * Leaves only the characters that have no meaning anywhere in a URL.
 * @param {string} text
 */
function encode(text) {
  return encodeURIComponent(text.toWellFormed()).replace(
    /[!'()*]/g,
    (character) => `%${character.charCodeAt(0).toString(16).toUpperCase()}`,
  );
}
