import assert from "node:assert/strict";
import { test } from "node:test";
import { PHONE } from "./support/browser.js";
import { assertHarmless, HOSTILE_TEXTS, hostileTrace, MARKUP } from "./support/hostile_trace.js";
import { LOOP_SPANS, largeTrace } from "./support/large_trace.js";
import { newTraceId } from "./support/otlp.js";
import { setStage } from "./support/stage.js";
import {
  CLOCK_AHEAD_MS,
  checkout,
  clockAhead,
  FAILED_SPAN,
  FAILURE,
  missingParent,
} from "./support/traces.js";

const stage = setStage();

const rows = (page) => page.getByRole("treegrid").getByRole("row");
const selectedRow = (page) => page.getByRole("row", { selected: true });

async function open(page, { traceId, spans }) {
  await stage.send(spans);
  await page.goto(`/trace/${traceId}`);
  await selectedRow(page).waitFor();
}

test("a trace opens at the span that failed first", () =>
  stage.withPage(async (page) => {
    await open(page, checkout());
    assert.equal(await rows(page).count(), 12);
    assert.match(await selectedRow(page).textContent(), new RegExp(FAILED_SPAN));
    await page.getByLabel("Selected span").getByText(FAILURE).first().waitFor();
    await page.getByText("psp-b").waitFor();
  }));

test("a span that ends decades ahead is drawn as long as a search says", () =>
  stage.withPage(async (page) => {
    const traceId = newTraceId();
    const decades = 79 * 365 * 86_400_000;
    const span = { traceId, name: "wrong end", startMs: Date.now() - 5_000, durationMs: decades };
    await open(page, { traceId, spans: [span] });
    const facts = await page.locator("#facts").textContent();
    assert.match(facts, /^[\d.]+\s(s|min)/);
    assert.match(facts, /clock of 1 span was over a day ahead/);
  }));

test("a trace that a limit has cut names the limit, also in a comparison", () =>
  stage.withPage(async (page) => {
    const traceId = newTraceId();
    const placeholder = { traceId, name: "import", attributes: { "spandrel.cut": "trace_bytes" } };
    await open(page, { traceId, spans: [{ ...placeholder, parentSpanId: "12".repeat(8) }] });
    await rows(page).filter({ hasText: "may have been cut" }).waitFor();
    await page.getByText("Cut by the limit trace_bytes: later spans").waitFor();
    await page.goto(`/compare?a=${traceId}&b=${traceId}`);
    await page.getByText("cut by trace_bytes").first().waitFor();
  }));

test("a rejected span that was sent again has one row, with its own attributes", () =>
  stage.withPage(async (page) => {
    const traceId = newTraceId();
    const span = { traceId, spanId: "34".repeat(8), name: "import", startMs: Date.now() - 5_000 };
    const spans = [{ "spandrel.cut": "trace_spans" }, { file: "orders.csv" }].map((attributes) => ({
      ...span,
      attributes,
    }));
    await open(page, { traceId, spans });
    assert.equal(await rows(page).count(), 1);
    await rows(page).click();
    await page.getByText("orders.csv").waitFor();
    await page.getByText("Cut by the limit trace_spans").waitFor();
  }));

test("on a phone the details leave the selected row in view", () =>
  stage.withPage(
    async (page) => {
      await open(page, checkout());
      const details = page.getByLabel("Selected span");
      /** The share of the page that the details take. Checks that the selected row is above them. */
      const share = async () => {
        const sheet = page.locator("#sheet");
        const [row, below] = [await selectedRow(page).boundingBox(), await sheet.boundingBox()];
        assert.ok(row.y >= 0 && row.y + row.height <= below.y, JSON.stringify({ row, below }));
        return below.height / PHONE.height;
      };
      await rows(page).last().click();
      await details.getByText("order cancelled").waitFor();
      assert.ok((await share()) < 0.2);
      await rows(page).filter({ hasText: "UPDATE stock" }).click();
      await page.getByRole("button", { name: "More" }).click();
      await details.getByText("postgresql").waitFor();
      assert.ok((await share()) > 0.5);
      await page.getByRole("button", { name: "Less" }).click();
      assert.ok((await share()) < 0.2);
      await page.getByRole("button", { name: "Close" }).click();
      await details.waitFor({ state: "hidden" });
    },
    { viewport: PHONE },
  ));

test("keyboard alone reaches the failed span of a large trace", () =>
  stage.withPage(async (page) => {
    const { traceId, spans } = largeTrace(10_000);
    await stage.send(spans);
    await page.goto("/");
    const trace = page
      .getByRole("row", { name: /Nightly settlement/ })
      .getByRole("link")
      .first();
    await trace.waitFor();
    while (!(await trace.evaluate((link) => link === document.activeElement))) {
      await page.keyboard.press("Tab");
    }
    await page.keyboard.press("Enter");
    await page.waitForURL(new RegExp(traceId));
    await selectedRow(page).waitFor();

    await page.keyboard.press("Home");
    await selectedRow(page).getByText("Nightly settlement").waitFor();
    await page.keyboard.press("e");
    await selectedRow(page).getByText("✗").waitFor();
    await page.keyboard.press("Enter");
    const details = page.getByLabel("Selected span");
    await details.getByText("the last one failed").first().waitFor();
    assert.ok(await details.evaluate((panel) => panel.contains(document.activeElement)));
  }));

test("thousands of like siblings are one row that unfolds", () =>
  stage.withPage(async (page) => {
    await open(page, largeTrace(10_000));
    const total = async () =>
      Number(await page.getByRole("treegrid").getAttribute("aria-rowcount"));
    await page.keyboard.press("Home");
    const fold = rows(page).filter({ hasText: "SELECT stock" });
    assert.match(await fold.textContent(), /× 4,182/);
    const folded = await total();
    await fold.click();
    await page.keyboard.press("ArrowRight");
    await page.getByRole("row", { expanded: true, selected: true }).waitFor();
    assert.equal(await total(), folded + LOOP_SPANS);
    await page.keyboard.press("ArrowLeft");
    await page.getByRole("row", { expanded: false, selected: true }).waitFor();
    assert.equal(await total(), folded);
  }));

test("a span that never came stands above its children", () =>
  stage.withPage(async (page) => {
    await open(page, missingParent());
    const missing = rows(page).filter({ hasText: "never received" });
    assert.equal(await missing.count(), 1);
    const level = Number(await missing.getAttribute("aria-level"));
    const child = rows(page).filter({ hasText: "SELECT customers" });
    assert.equal(Number(await child.getAttribute("aria-level")), level + 1);
  }));

test("clocks that differ are named, and aligned only when asked", () =>
  stage.withPage(async (page) => {
    await open(page, clockAhead());
    const early = rows(page).filter({ hasText: "GET /items" });
    await early.getByText("starts before its caller").waitFor();
    await early.click();
    // The call starts 5 ms after its own parent, and the called span 20 ms after the start of the trace.
    const byMs = CLOCK_AHEAD_MS + 5 - 20;
    await page.getByLabel("Selected span").getByText(`${byMs} ms before its caller`).waitFor();
    const align = page.getByRole("button", { name: "Align clocks" });
    assert.equal(await align.getAttribute("aria-pressed"), "false");
    await align.click();
    await page.getByText(/clocks are aligned/i).waitFor();
  }));

test("markup in every field stays text", () =>
  stage.withPage(async (page) => {
    const { traceId, spans } = hostileTrace();
    await stage.send(spans);
    await page.goto("/");
    const link = page.getByRole("link", { name: "<img src=x" }).first();
    await link.waitFor();
    await assertHarmless(page);

    await page.goto(`/trace/${traceId}`);
    await selectedRow(page).waitFor();
    await page
      .getByRole("heading", { name: MARKUP.slice(0, 20) })
      .first()
      .waitFor();
    assert.equal(await rows(page).count(), HOSTILE_TEXTS.length + 1);
    const details = page.getByLabel("Selected span");
    await page.keyboard.press("Home");
    for (const _ of spans) {
      await details.getByText("host.name").waitFor();
      await assertHarmless(page);
      await page.keyboard.press("ArrowDown");
    }
  }));
