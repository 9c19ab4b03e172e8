// Calls that are named only by their method, repeated after an error, or sent in parts.

import { test } from "node:test";
import { KIND, newTraceId } from "../support/otlp.js";
import { setStage } from "../support/stage.js";
import { spanId } from "../support/traces.js";

const root = { traceId: newTraceId(), spanId: spanId(1), name: "bill", startMs: Date.now() - 9000 };
const attempt = (number, error) => ({
  ...root,
  spanId: spanId(number),
  parentSpanId: root.spanId,
  name: "GET",
  kind: KIND.client,
  startMs: root.startMs + number * 10,
  attributes: { "url.full": "https://plans.example/plan" },
  error,
});
const stage = setStage({
  spans: [
    { ...root, kind: KIND.server, durationMs: 50 },
    { ...root, error: "no total", attributes: { "spandrel.untimed": true, cart: "late tag" } },
    attempt(2, "busy"),
    attempt(3),
  ],
});

test("a call shows its address and its recovery, and a span its late part", () =>
  stage.withPage(async (page) => {
    await page.goto(`/trace/${root.traceId}`);
    await page.getByText("Failed first in shop bill: no total").waitFor();
    await page.getByText("GET recovered at attempt 2 plans.example/plan").waitFor();
    await page.getByText("late tag").waitFor();
  }));
