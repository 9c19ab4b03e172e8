// Traces in which a client span and the server span that it calls share an id, as Zipkin's libraries send them.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { test } from "node:test";
import { promisify } from "node:util";
import { BINARY } from "./support/program.js";
import { openTrace, traces } from "./support/search_page.js";
import { setStage } from "./support/stage.js";
import { sharedId, spanId } from "./support/traces.js";
import { waitFor } from "./support/wait.js";

const trace = sharedId();
// Sent twice, as after a lost response: the repeated spans are duplicates.
const stage = setStage({ spans: [...trace.spans, ...trace.spans] });

/** The name of each row and of its parent, in display order. */
const TREE = [
  ["GET /basket", undefined],
  ["GET basket", "GET /basket"],
  ["connect", "GET basket"],
  ["GET /items", "GET basket"],
  ["SELECT items", "GET /items"],
];

async function get(path) {
  const answer = await fetch(`${stage.programs[0].url}/v1/traces/${path}`);
  assert.ok(answer.ok, path);
  return answer.json();
}

const spansOf = ({ resourceSpans }) =>
  resourceSpans.flatMap(({ scopeSpans }) => scopeSpans.flatMap(({ spans }) => spans));

async function assertWhole() {
  const whole = await get(trace.traceId);
  assert.equal(whole.spanCount, TREE.length);
  assert.equal(spansOf(whole.trace).length, TREE.length);
  const { traces } = await get("search?last=15m");
  assert.deepEqual(
    traces.map(({ spanCount, rootOperation }) => [spanCount, rootOperation]),
    [[TREE.length, TREE[0][0]]],
  );
  const both = spansOf(await get(`${trace.traceId}/spans?span=${spanId(2)}`));
  assert.deepEqual(both.map(({ name }) => name).sort(), ["GET /items", "GET basket"]);
  return whole.state;
}

test("the node keeps both spans and each once, in the journal and in a block", async () => {
  await assertWhole();
  await waitFor("the decision", async () => (await assertWhole()) === "kept");
  const flushed = await fetch(`${stage.programs[0].url}/v1/admin/flush`, {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: "{}",
  });
  assert.ok(flushed.ok, await flushed.text());
  // The status shows a gauge, which a shard's assembler sets a moment after the flush has answered.
  await waitFor("the trace to be in a block", async () => {
    const status = await fetch(`${stage.programs[0].url}/v1/status`);
    return (await status.json()).unpagedTraces === 0;
  });
  await assertWhole();
});

test("children stand below the span of their own service", async () => {
  const { names, spans } = await get(`${trace.traceId}/outline`);
  const name = (row) => names[spans.name[row]];
  const tree = spans.parent.map((parent, row) => [name(row), name(parent)]);
  assert.deepEqual(tree, TREE);

  const { url } = stage.programs[0];
  const command = ["query", "trace", trace.traceId, "--addr", url];
  const { stdout } = await promisify(execFile)(BINARY, command);
  const drawn = TREE.map(([name]) => stdout.indexOf(` ${name} `));
  assert.ok(!drawn.includes(-1), stdout);
  assert.deepEqual(
    drawn.toSorted((a, b) => a - b),
    drawn,
    stdout,
  );
});

test("a row shows its own span, not the other one with its id", () =>
  stage.withPage(async (page) => {
    const rows = page.getByRole("treegrid").getByRole("row");
    const details = page.getByLabel("Selected span");
    const selected = page.getByRole("row", { selected: true });

    // The list links to the failed span, which is the server.
    await page.goto("/");
    await openTrace(traces(page).filter({ hasText: "GET /items" }));
    await selected.getByText("GET /items").waitFor();
    await details.getByText("stale").waitFor();

    await rows.filter({ hasText: "GET basket" }).click();
    await details.getByText("peer.service").waitFor();
    assert.equal(await details.getByText("stale").count(), 0);
    await rows.filter({ hasText: "GET /items" }).click();
    await details.getByText("stale").waitFor();
    assert.equal(await details.getByText("peer.service").count(), 0);

    await page.reload();
    await selected.getByText("GET /items").waitFor();
    await page.getByRole("searchbox", { name: "Find in trace" }).fill("peer.service=basket");
    await page.keyboard.press("Enter");
    await selected.getByText("GET basket").waitFor();
    await page.getByText("1 found").waitFor();
  }));
