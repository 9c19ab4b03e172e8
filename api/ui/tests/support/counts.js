// Spans for the pages of services and the map.

import assert from "node:assert/strict";
import { KIND, newTraceId } from "./otlp.js";
import { spanId } from "./traces.js";

/** Makes a node save its counts at once. */
export async function flush(program) {
  const answer = await fetch(`${program.url}/v1/admin/flush`, {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: "{}",
  });
  assert.ok(answer.ok, await answer.text());
}

/** A trace of the spans that are given, each the child of the one before. */
export function chain(...spans) {
  const common = { traceId: newTraceId(), startMs: Date.now() - 5_000, durationMs: 20 };
  return spans.map((span, at) => ({
    ...{ ...common, spanId: spanId(at + 1), parentSpanId: at > 0 ? spanId(at) : undefined },
    ...{ name: "work", ...span },
  }));
}

/** Two versions of the service `shop`, each with a call to a database. Such an edge is counted at once. */
export function deploy() {
  // Explanations leave out the last ten seconds.
  const startMs = Date.now() - 20_000;
  return ["1.0", "1.1"].flatMap((version) => {
    const resource = { "service.version": version };
    return chain(
      { resource, startMs, kind: KIND.server },
      { resource, startMs, kind: KIND.client, attributes: { "db.system.name": "redis" } },
    );
  });
}
