// Replays the recorded incidents of a help desk, which docs/internals/testing.md describes.

import { readFileSync } from "node:fs";
import { brotliDecompressSync } from "node:zlib";
import { newTraceId } from "./otlp.js";

const FOLDER = new URL("../../../../chaos/recordings/incidents/", import.meta.url);
const HISTORY_MINUTES = 30;
/** Explanations leave out the youngest traces. */
const SETTLED_MS = 15_000;
const TRACES = { perMinute: 30, leastOfIncident: 150, perRequest: 100 };

/**
 * What the driver planted. Its counts cover a whole recording, of which a replay may send a part.
 * @type {Record<string, {planted: Record<string, string | number>, requests: number, failed: number}>}
 */
export const notes = JSON.parse(readFileSync(new URL("notes.json", FOLDER), "utf8"));

/** @typedef {{text: string, startMs: number}} Trace */

/**
 * Sends the last half hour: the baseline, and in the last `minutes` the incident. The tenant must exist.
 * @param {{otlpUrl: string}} node
 * @param {string} name
 * @param {{tenant?: string, minutes?: number, folder?: URL}} [options]
 * @returns {Promise<{traces: number, beganMs: number}>} how many were sent, and when the incident began
 */
export async function replay(node, name, { tenant, minutes = 5, folder = FOLDER } = {}) {
  const count = Math.max(TRACES.leastOfIncident, TRACES.perMinute * minutes);
  const incident = read(folder, name).slice(0, count);
  const baseline = read(folder, "baseline");
  const now = Date.now();
  const beganMs = now - minutes * 60_000;
  const incidentStep = (now - SETTLED_MS - beganMs) / incident.length;
  // Both recordings are slowed alike, so the other services keep their rates when one stops.
  const step = (incidentStep * meanStep(baseline)) / meanStep(incident);
  const length = Math.floor(((HISTORY_MINUTES - minutes) * 60_000) / step);
  const traces = [
    ...Array.from({ length }, (_, index) =>
      moved(baseline[index % baseline.length], beganMs - (length - index) * step),
    ),
    ...incident.map((trace, index) => moved(trace, beganMs + index * incidentStep)),
  ];
  for (let first = 0; first < traces.length; first += TRACES.perRequest) {
    const resourceSpans = traces.slice(first, first + TRACES.perRequest).flat();
    const response = await fetch(`${node.otlpUrl}/v1/traces`, {
      method: "POST",
      headers: { "content-type": "application/json", ...(tenant && { "x-scope-orgid": tenant }) },
      body: JSON.stringify({ resourceSpans }),
    });
    const answer = await response.text();
    if (!response.ok || Number(JSON.parse(answer).partialSuccess?.rejectedSpans) > 0) {
      throw new Error(`spans of ${name} were refused: ${response.status} ${answer}`);
    }
  }
  return { traces: traces.length, beganMs };
}

/** @type {(folder: URL, name: string) => Trace[]} */
function read(folder, name) {
  const bytes = brotliDecompressSync(readFileSync(new URL(`${name}.jsonl.br`, folder)));
  const lines = String(bytes).trimEnd().split("\n");
  return lines.map((text) => {
    const starts = text.match(/(?<="startTimeUnixNano":")\d+/g) ?? [];
    return { text, startMs: Math.min(...starts.map(Number)) / 1e6 };
  });
}

/** @type {(traces: Trace[]) => number} */
function meanStep(traces) {
  return (traces[traces.length - 1].startMs - traces[0].startMs) / (traces.length - 1);
}

/**
 * The `resourceSpans` of a trace, with a new id and another start.
 * @type {(trace: Trace, toMs: number) => object[]}
 */
function moved({ text, startMs }, toMs) {
  const shift = BigInt(Math.ceil(toMs - startMs)) * 1_000_000n;
  const changed = text
    .replace(/(?<=UnixNano":")\d+/g, (nanos) => String(BigInt(nanos) + shift))
    .replace(/(?<="traceId":")\w+/g, newTraceId());
  return JSON.parse(changed).resourceSpans;
}
