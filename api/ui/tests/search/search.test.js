import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { test } from "node:test";
import { newTraceId } from "../support/otlp.js";
import { editor, listed, traces, withQuery } from "../support/search_page.js";
import { setStage } from "../support/stage.js";
import { checkout, clockAhead, FAILED_SPAN } from "../support/traces.js";

const DAY_MS = 86_400_000;

const stage = setStage();

test("a new node tells how to send spans, and shows the first ones by itself", () =>
  stage.withPage(async (page) => {
    await page.goto("/");
    await page.getByRole("heading", { name: "Send the first span" }).waitFor();
    await stage.send(checkout().spans);
    await traces(page).first().waitFor();
    await page.getByRole("heading", { name: "Send the first span" }).waitFor({ state: "hidden" });
  }));

test("a pasted id opens its trace, however a log writes it", () =>
  stage.withPage(async (page) => {
    const { traceId, spans } = checkout();
    await stage.send(spans);
    const uuid = traceId.replace(/^(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
    const traceparent = `00-${traceId}-00f067aa0ba902b7-01`;
    const log = `  trace_id="${traceId.toUpperCase()}"\n`;
    for (const pasted of [traceId, log, uuid, traceparent, `0x${traceId}`]) {
      await page.goto("/");
      await editor(page).waitFor();
      await page.keyboard.press("/");
      await page.keyboard.insertText(pasted);
      await page.keyboard.press("Enter");
      await page.waitForURL(new RegExp(traceId));
      await page.getByRole("row", { selected: true }).getByText(FAILED_SPAN).waitFor();
    }
  }));

test("a value that looks like an id stays a condition", () =>
  stage.withPage(async (page) => {
    const { traceId, spans } = checkout();
    const order = randomUUID();
    spans[3].attributes = { "order.id": order };
    await stage.send([...spans, ...checkout().spans]);
    await page.goto("/");
    await editor(page).fill(`order.id=${order}`);
    await editor(page).press("Enter");
    await page.waitForURL(/order\.id/);
    await page.getByRole("heading", { name: "1 failed of 1 trace" }).waitFor();
    assert.deepEqual(await listed(page, 1), [traceId]);
  }));

test("a service that does not exist is answered with a near name", () =>
  stage.withPage(async (page) => {
    await stage.send(checkout().spans);
    await page.goto("/");
    await editor(page).fill("paymnt-service");
    await editor(page).press("Enter");
    await page.getByText("did you mean payment-service?").waitFor();
  }));

test("times in an address are read as people type them", () =>
  stage.withPage(async (page) => {
    const { traceId, spans } = checkout();
    await stage.send(spans);
    await page.goto("/?from=15m+ago&selected=all");
    await traces(page).first().waitFor();
    const paths = await traces(page)
      .locator(".start a")
      .evaluateAll((links) => links.map((link) => link.pathname));
    assert.ok(paths.some((path) => path.endsWith(traceId)));
  }));

test("an id that nobody knows gets a reason", () =>
  stage.withPage(
    async (page) => {
      await page.goto(`/trace/${newTraceId()}`);
      await page.getByRole("heading", { name: "No such trace" }).waitFor();
    },
    { expected: /status of 404/ },
  ));

test("a copied link shows the same list in a new browser, later too", () =>
  stage.withPage(
    async (page, context) => {
      const service = "shop-of-this-test";
      const of = (trace) => trace.spans.map((span) => ({ ...span, service }));
      const [first, second, other] = [checkout(), checkout(), clockAhead()];
      await stage.send([...of(first), ...of(second), ...other.spans]);

      await page.goto("/");
      await traces(page).first().waitFor();
      await editor(page).fill(`service=${service}`);
      await editor(page).press("Enter");
      await page.waitForURL(/q=/);
      await page.getByRole("heading", { name: "2 failed of 2 traces" }).waitFor();
      const before = await listed(page, 2);
      assert.deepEqual([...before].sort(), [first.traceId, second.traceId].sort());

      await page.getByRole("button", { name: "Copy link" }).click();
      await page.getByText("The link is copied").waitFor();
      const link = await page.evaluate(() => navigator.clipboard.readText());
      const later = checkout({ agoMs: 0 });
      await stage.send(of(later));
      await stage.withPage(async (another) => {
        await another.goto(link);
        assert.deepEqual(await listed(another, 2), before);
      });
      await context.clearPermissions();
    },
    { permissions: ["clipboard-read", "clipboard-write"] },
  ));

test("traces of yesterday are found by their time, and show their day", () =>
  stage.withPage(async (page) => {
    const { traceId, spans } = checkout({ agoMs: DAY_MS });
    await stage.send(spans);
    // The field shortens a time at a whole minute, and Playwright then calls the longer text malformed.
    const second = (ms) => new Date(ms).toISOString().slice(0, 19).replace(/:00$/, "");
    const day = second(spans[0].startMs).slice(5, 10);
    await page.goto("/");
    await page.getByLabel("Time range").selectOption("other times…");
    await page.getByRole("textbox", { name: "From" }).fill(second(spans[0].startMs - 60_000));
    await page.getByLabel("to", { exact: true }).fill(second(spans[0].startMs + 60_000));
    await page.getByRole("button", { name: "Search", exact: true }).click();
    await page.waitForURL(/from=.*to=/);
    await traces(page).filter({ hasText: day }).first().waitFor();
    assert.deepEqual(await listed(page, 1), [traceId]);
  }));

test("a search that runs out of time goes on by itself, and ends complete", () =>
  stage.withPage(async (page) => {
    const sent = [checkout(), checkout()];
    await stage.send(sent.flatMap(({ spans }) => spans));
    const ids = sent.map(({ traceId }) => traceId);
    // The first request stops after one trace, and the next one waits until the page shows that.
    await page.route("**/v1/traces/search?*", async (route) => {
      const url = new URL(route.request().url());
      if (url.searchParams.has("cursor")) {
        await page.getByText(/Searching… back to \d/).waitFor();
        await listed(page, 1);
        return route.continue();
      }
      url.searchParams.set("limit", "1");
      const json = await (await route.fetch({ url: url.href })).json();
      const rest = { node: "1", from: json.receipt.from, to: json.restBefore, reason: "time" };
      Object.assign(json.receipt, { complete: false, missing: [rest] });
      return route.fulfill({ json });
    });
    await page.goto(withQuery(`{ trace:id = "${ids[0]}" || trace:id = "${ids[1]}" }`));
    await page.getByText("There are no more results.").waitFor();
    assert.deepEqual((await listed(page, 2)).sort(), ids.sort());
  }));
