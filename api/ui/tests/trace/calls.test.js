// Calls that are named only by their method, repeated after an error, or sent in parts; and calls of language models.

import assert from "node:assert/strict";
import { test } from "node:test";
import { assertHarmless, MARKUP } from "../support/hostile_trace.js";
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

test("a call shows its address and its retry, and a span its late part", () =>
  stage.withPage(async (page) => {
    await page.goto(`/trace/${root.traceId}`);
    await page.getByText("Failed first in shop bill: no total").waitFor();
    await page.getByText("GET retried plans.example/plan").waitFor();
    await page.getByText("GET retry 1 plans.example/plan").waitFor();
    await page.getByText("1 failed call was retried.").waitFor();
    await page.getByText("late tag").waitFor();
  }));

test("retries that all fail, each in another pod, are named", () =>
  stage.withPage(async (page) => {
    const calls = [2, 3, 4].flatMap((pod) => [
      { ...attempt(pod, "busy"), attributes: { "url.full": `http://pod${pod}/plan` } },
      {
        ...attempt(pod),
        spanId: spanId(pod + 10),
        parentSpanId: spanId(pod),
        kind: KIND.server,
        service: "plans",
      },
    ]);
    const traceId = newTraceId();
    await stage.send([root, ...calls].map((span) => ({ ...span, traceId })));
    await page.goto(`/trace/${traceId}`);
    await page.getByText("GET retry 2 pod4/plan").waitFor();
  }));

test("links keep the time range only if it contains the trace", () =>
  stage.withPage(async (page) => {
    const old = {
      ...root,
      traceId: newTraceId(),
      startMs: Date.now() - 7_200_000,
      attributes: { pod: "a" },
    };
    await stage.send([old]);
    for (const [last, range] of [
      ["6h", /last=6h$/],
      ["1h", /from=.*&to=/],
    ]) {
      await page.goto(`/trace/${old.traceId}?last=${last}`);
      for (const name of ["shop", "bill", "pod", "Group by pod"]) {
        assert.match(
          await page.getByRole("link", { name, exact: true }).first().getAttribute("href"),
          range,
        );
      }
    }
    assert.equal(await page.getByRole("link", { name: "Flow" }).count(), 0);
    assert.equal(await page.getByText("(no name)").count(), 0);
  }));

const [content, call] = ["<b>Hi</b>", { name: "find", arguments: "7" }];
const parts = (role, part) => JSON.stringify([{ role, parts: [part] }]);
const FORMS = [
  {
    attributes: {
      "gen_ai.input.messages": parts("user", { type: "text", content }),
      "gen_ai.output.messages": parts("assistant", { type: "tool_call", ...call }),
    },
  },
  {
    attributes: {
      "gen_ai.prompt.0.content": content,
      "gen_ai.completion.0.tool_calls.0.name": "find",
      "gen_ai.completion.0.tool_calls.0.arguments": "7",
    },
  },
  {
    attributes: {
      "llm.input_messages.0.message.content": content,
      "llm.output_messages.0.message.tool_calls.0.tool_call.function.name": "find",
      "llm.output_messages.0.message.tool_calls.0.tool_call.function.arguments": "7",
    },
  },
  {
    events: [
      { name: "gen_ai.user.message", attributes: { content } },
      {
        name: "gen_ai.choice",
        attributes: { message: JSON.stringify({ tool_calls: [{ function: call }] }) },
      },
    ],
  },
];

test("each form of messages becomes a conversation, and cut JSON stays an attribute", () =>
  stage.withPage(async (page) => {
    const common = {
      "gen_ai.request.model": "small",
      "gen_ai.usage.input_tokens": 1200,
      "gen_ai.system_instructions": '[{"type":"te',
    };
    for (const { attributes, events } of FORMS) {
      const traceId = newTraceId();
      await stage.send([
        { traceId, name: "chat", attributes: { ...common, ...attributes }, events },
      ]);
      await page.goto(`/trace/${traceId}`);
      await page.getByText("small · 1,200 input tokens").waitFor();
      assert.deepEqual(await page.locator(".messages li > *").allTextContents(), [
        "user",
        content,
        "assistant",
        "Calls find(7)",
      ]);
      await page.getByText('[{"type":"te', { exact: true }).waitFor();
    }
  }));

test("structured messages read the same as maps and as JSON, and their markup stays text", () =>
  stage.withPage(async (page) => {
    const [query, rows] = [{ text: MARKUP, limit: 3, share: 1e-7 }, [{ id: 7, isOpen: false }]];
    const refusal = { role: "assistant", parts: [], finish_reason: "content_filter" };
    const input = [
      {
        role: MARKUP,
        parts: [
          { type: "text", content: MARKUP },
          { type: "blob", mime_type: "image/png", content: "AAAA" },
        ],
      },
      { role: "assistant", parts: [{ type: "tool_call", name: "find", arguments: query }] },
      { role: "tool", parts: [{ type: "tool_call_response", response: rows }] },
    ];
    const output = [
      {
        role: "assistant",
        parts: [
          { type: "reasoning", content },
          { type: "tool_call", name: "stop" },
        ],
      },
      refusal,
    ];
    const forms = [
      (list) => list,
      JSON.stringify,
      (list) => list.map((one) => JSON.stringify(one)),
    ];
    for (const form of forms) {
      const traceId = newTraceId();
      const attributes = {
        "gen_ai.input.messages": form(input),
        "gen_ai.output.messages": form(output),
      };
      await stage.send([{ traceId, name: "chat", attributes }]);
      await page.goto(`/trace/${traceId}`);
      await page.getByRole("list", { name: "Conversation" }).waitFor();
      assert.deepEqual(await page.locator(".messages li > *").allTextContents(), [
        ...[MARKUP, `${MARKUP}\n(image/png)`],
        ...["assistant", `Calls find(${JSON.stringify(query)})`],
        ...["tool", JSON.stringify(rows)],
        ...["assistant", `Reasoning: ${content}\nCalls stop()`],
        ...["assistant", `(no content: ${refusal.finish_reason})`],
      ]);
      await assertHarmless(page);
    }
  }));
