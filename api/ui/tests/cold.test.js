import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { renameSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { BINARY, environment } from "./support/program.js";
import { setStage } from "./support/stage.js";

const stage = setStage();
const TRACE = "c01d".repeat(8);

test("the pages show the cold tier, the answers that come from it, and its failure", () =>
  stage.withPage(async (page) => {
    const [node] = stage.programs;
    const run = (...words) =>
      execFileSync(BINARY, [...words, "--addr", node.url], { env: environment() });
    const now = `${Date.now()}000000`;
    const span = { traceId: TRACE, spanId: "1".repeat(16), name: "pay" };
    const spans = [{ ...span, startTimeUnixNano: now, endTimeUnixNano: now }];
    const sent = await fetch(`${node.otlpUrl}/v1/traces`, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify({ resourceSpans: [{ scopeSpans: [{ spans }] }] }),
    });
    assert.ok(sent.ok);
    run("query", "promote", TRACE);
    run("cold", "on");
    assert.match(String(run("cold", "move", "--now")), / in 1 archive with 1 span\n/);

    await page.goto("/cluster");
    const summary = page.getByText(/hours move after 7 days.* in 1 archive with 1 span\./);
    await summary.waitFor();
    await page.getByRole("columnheader", { name: "Disk lasts" }).waitFor();
    await page.goto(`/trace/${TRACE}`);
    await page.getByText("Read from the archives of the cold tier.").waitFor();
    await page.goto("/");
    await page.getByText(/no more results\. Read from the cold tier\./).waitFor();

    const store = join(node.directory, "data/cold/store");
    renameSync(store, `${store}.away`);
    await page.goto("/cluster");
    await page.getByRole("heading", { name: "The cold tier fails." }).waitFor();
  }));
