// URLs of spans.

import { address } from "./address.js";
import { KINDS } from "./format.js";

/**
 * Includes the kind, because a client span and the server span that it calls can share an id (Zipkin's libraries send
 * such spans).
 * @param {string} traceId
 * @param {string} [spanId]
 * @param {number} [kind]
 */
export function spanAddress(traceId, spanId, kind) {
  const span = spanId ? { span: spanId, kind: KINDS[kind ?? 0] } : {};
  return address(`/trace/${traceId}`, span);
}
