// Sends spans by OTLP/HTTP with JSON, as an SDK does.

import { randomBytes } from "node:crypto";

/** More than SDKs send at once, so that a large trace needs few requests. */
const SPANS_PER_REQUEST = 10_000;
const ERROR = 2;
export const KIND = { internal: 1, server: 2, client: 3, producer: 4, consumer: 5 };

export const newTraceId = () => randomBytes(16).toString("hex");

/**
 * Sends spans to a program that `startProgram` started. The `name` of a span is required, everything else has defaults:
 * `traceId`, `spanId`, `parentSpanId`, `service`, `kind`, `startMs` (since 1970), `durationMs`, `error` (the status
 * message), `attributes`, `events` (`name`, `atMs`, `attributes`), `links` (`traceId`, `spanId`, `attributes`),
 * `traceState`, `scope` and `resource` (attributes).
 */
export async function send(program, spans) {
  for (let first = 0; first < spans.length; first += SPANS_PER_REQUEST) {
    const part = spans.slice(first, first + SPANS_PER_REQUEST);
    const response = await fetch(`${program.otlpUrl}/v1/traces`, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify(request(part)),
    });
    const answer = await response.text();
    const refused = JSON.parse(answer).partialSuccess?.rejectedSpans ?? 0;
    if (!response.ok || Number(refused) > 0) {
      throw new Error(`${part.length} spans were refused: ${response.status} ${answer}`);
    }
  }
}

/** The body of an export, with spans as `send` takes them. */
export function request(spans) {
  const resources = new Map();
  for (const span of spans) {
    const { service = "shop", resource = {}, scope = "spandrel-ui-tests" } = span;
    const key = JSON.stringify([service, resource, scope]);
    let group = resources.get(key);
    if (!group) {
      group = {
        resource: { attributes: attributes({ "service.name": service, ...resource }) },
        scopeSpans: [{ scope: { name: scope }, spans: [] }],
      };
      resources.set(key, group);
    }
    group.scopeSpans[0].spans.push(encode(span));
  }
  return { resourceSpans: [...resources.values()] };
}

function encode(span) {
  const { startMs = Date.now(), durationMs = 1 } = span;
  return {
    traceId: span.traceId ?? newTraceId(),
    spanId: span.spanId ?? randomBytes(8).toString("hex"),
    parentSpanId: span.parentSpanId,
    traceState: span.traceState,
    name: span.name,
    kind: span.kind ?? KIND.internal,
    startTimeUnixNano: nanos(startMs),
    endTimeUnixNano: nanos(startMs + durationMs),
    attributes: attributes(span.attributes),
    events: span.events?.map((event) => ({
      name: event.name,
      timeUnixNano: nanos(event.atMs ?? startMs),
      attributes: attributes(event.attributes),
    })),
    links: span.links?.map((link) => ({ ...link, attributes: attributes(link.attributes) })),
    status: span.error === undefined ? undefined : { code: ERROR, message: span.error },
  };
}

/** A double holds times since 1970 to a quarter of a microsecond, so the parts are converted separately. */
function nanos(milliseconds) {
  const whole = Math.floor(milliseconds);
  const rest = Math.round((milliseconds - whole) * 1_000) * 1_000;
  return String(BigInt(whole) * 1_000_000n + BigInt(rest));
}

function attributes(values = {}) {
  return Object.entries(values).map(([key, value]) => ({ key, value: encodeValue(value) }));
}

function encodeValue(value) {
  if (typeof value === "string") return { stringValue: value };
  if (typeof value === "bigint") return { intValue: String(value) };
  if (typeof value === "boolean") return { boolValue: value };
  if (Array.isArray(value)) return { arrayValue: { values: value.map(encodeValue) } };
  if (value?.constructor === Object) return { kvlistValue: { values: attributes(value) } };
  return Number.isInteger(value) ? { intValue: String(value) } : { doubleValue: value };
}
