// The aids for reading a trace: axis, tree, colours, details and time zones.

import assert from "node:assert/strict";
import { test } from "node:test";
import { violations } from "../support/accessibility.js";
import { PHONE } from "../support/browser.js";
import { flush } from "../support/counts.js";
import { newTraceId } from "../support/otlp.js";
import { setStage } from "../support/stage.js";
import { spanId } from "../support/traces.js";

const FRAME = `  File "/srv/venv/lib/python3.11/site-packages/flask/app.py", line 917, in full_dispatch_request\n    rv = self.dispatch_request()\n`;
const STACK = `Traceback (most recent call last):\n${FRAME.repeat(9)}  File "/srv/shop.py", line 7, in reviews\n    run(sql)\nsqlite3.OperationalError: no such table\n`;
const SQL = `SELECT ${"product_reviews.created_at,".repeat(30)}id FROM product_reviews`;
const [traceId, orphanId, startMs] = [newTraceId(), newTraceId(), Date.now() - 9000];
/** @type {(number: number, parent: number, service: string, atMs: number, durationMs: number) => object} */
const span = (number, parent, service, atMs, durationMs) => ({
  ...{ traceId, spanId: spanId(number), parentSpanId: parent ? spanId(parent) : undefined },
  ...{ name: `step ${number}`, service, startMs: startMs + atMs, durationMs },
});
const stage = setStage({
  spans: [
    {
      ...span(1, 0, "shop", 0, 400),
      attributes: {
        "db.statement": SQL,
        "http.url": "http://catalog.example/products/17?tab=reviews",
      },
      events: [{ name: "exception", attributes: { "exception.stacktrace": STACK } }],
    },
    span(2, 1, "catalog", 100, 80),
    span(3, 2, "catalog", 110, 50),
    span(4, 1, "orders", 200, 90),
    span(5, 4, "shop", 210, 50),
    { ...span(7, 6, "worker", 0, 10), traceId: orphanId },
  ],
});

/** @param {import("playwright-core").Page} page */
async function open(page) {
  await page.goto(`/trace/${traceId}`);
  await page.getByRole("heading", { name: "Resource" }).waitFor();
}

test("the axis agrees with the bars, and its marks differ at any zoom", () =>
  stage.withPage(async (page) => {
    await open(page);
    const mark = await page.locator("#axis").getByText("200 ms").boundingBox();
    const bar = await page.locator("#row-3 .bar").boundingBox();
    assert.ok(Math.abs(mark.x - bar.x) <= 1, `${mark.x} and ${bar.x}`);
    await page.goto(`/trace/${traceId}?zoom=200000000-200040000`);
    await page.locator("#axis").getByText("200.01 ms").waitFor();
    await page.locator("#axis").getByText("200.02 ms").waitFor();
  }));

test("each service has its colour, and a line passes a row only on its way to a later one", () =>
  stage.withPage(async (page) => {
    await open(page);
    const styles = (selector, name) =>
      page
        .locator(selector)
        .evaluateAll((all, name) => all.map((one) => getComputedStyle(one)[name]), name);
    const colours = await styles(".bar", "backgroundColor");
    assert.deepEqual(
      colours.map((colour) => colours.indexOf(colour)),
      [0, 1, 1, 3, 0],
    );
    assert.deepEqual(await page.locator("#services li").allTextContents(), [
      "catalog",
      "orders",
      "shop",
    ]);
    const lines = await styles(".row", "backgroundSize");
    assert.deepEqual([lines[2], lines[4]], ["1px 100%, 1px 12px, 10px 1px", "1px 12px, 10px 1px"]);
  }));

test("the pointer and the keyboard widen the details, and the width is remembered", () =>
  stage.withPage(async (page) => {
    await open(page);
    const width = async () => Math.round((await page.locator("#sheet").boundingBox()).width);
    await page.getByRole("separator").hover();
    await page.mouse.down();
    await page.mouse.move(640, 500);
    await page.mouse.up();
    assert.equal(await width(), 640);
    await page.getByRole("separator").press("ArrowLeft");
    assert.equal(await page.getByRole("row").count(), 5, "the key has also folded the row");
    await open(page);
    assert.equal(await width(), 704);
    await page.keyboard.press("w");
    assert.equal(await width(), 384);
    await page.getByRole("button", { name: "Widen" }).click();
    assert.equal(await width(), 768);
  }));

test("long values are folded, keep their words whole, and are copied in full", () =>
  stage.withPage(
    async (page) => {
      await open(page);
      const details = page.getByLabel("Selected span");
      assert.match(
        await details.textContent(),
        /stacktrace… +File "\/srv\/shop.py".*no such table/s,
      );
      assert.deepEqual(await violations(page), []);
      await page.getByRole("button", { name: "Copy exception.stacktrace" }).click();
      await page.getByText("The value is copied.").waitFor();
      assert.equal(await page.evaluate(() => navigator.clipboard.readText()), STACK);

      await page.getByRole("button", { name: "Show all 22 lines" }).click();
      await page.getByRole("button", { name: `Show all ${SQL.length} characters` }).click();
      const text = await details.textContent();
      assert.ok(text.includes(STACK) && text.includes(SQL));
      assert.deepEqual(await details.evaluate(brokenWords), []);

      await page.evaluate(() => Object.defineProperty(navigator, "clipboard", {}));
      await page.getByRole("button", { name: "Copy exception.stacktrace" }).click();
      assert.equal(await page.getByRole("dialog").getByRole("textbox").inputValue(), STACK);
    },
    { permissions: ["clipboard-read", "clipboard-write"] },
  ));

/**
 * Runs in the page, and returns the words that stand on several lines.
 * @param {Element} panel
 */
function brokenWords(panel) {
  const broken = [];
  const texts = document.createTreeWalker(panel, NodeFilter.SHOW_TEXT);
  while (texts.nextNode()) {
    for (const { 0: word, index } of texts.currentNode.data.matchAll(/\w+/g)) {
      const range = new Range();
      range.setStart(texts.currentNode, index);
      range.setEnd(texts.currentNode, index + word.length);
      if (range.getClientRects().length > 1) broken.push(word);
    }
  }
  return broken;
}

test("a guessed root is marked in the trace, its flow and the list", () =>
  stage.withPage(async (page) => {
    await open(page);
    assert.equal(await page.getByText("guessed root").count(), 0);
    await page.goto(`/trace/${orphanId}`);
    await page.getByRole("heading", { name: "worker step 7 guessed root" }).waitFor();
    for (const path of ["/", `/flow/${orphanId}`, "/"]) {
      await page.goto(path);
      await page.getByRole("row", { name: "guessed root worker step 7" }).waitFor();
      assert.equal(await page.getByText("guessed root").count(), 1);
      await flush(stage.programs[0]);
    }
  }));

test("times are shown and typed in the reader's zone, and addresses stay in UTC", () =>
  stage.withPage(
    async (page) => {
      const clock = (aheadMs) => new Date(startMs + aheadMs).toISOString().slice(11, 23);
      await open(page);
      await page.getByText(`${clock(0)} UTC,`).waitFor();
      await page.getByLabel("Time zone").selectOption("Local");
      await page.getByText(`${clock(19_800_000)} UTC+5:30,`).waitFor();
      await page.goto("/");
      await page.getByText(clock(19_800_000)).first().waitFor();
      for (const path of ["/", "/services", "/services/shop", "/map", "/doctor", "/cluster"]) {
        await page.goto(path);
        await page
          .getByText(/local time|UTC\+5:30/)
          .first()
          .waitFor();
        assert.doesNotMatch(await page.getByRole("main").innerText(), /UTC(?!\+)/, path);
      }

      await page.goto("/services?from=2026-01-01T20:00:05&to=2026-01-01T21:00:05Z");
      await page.getByLabel("Time range").selectOption("other");
      assert.equal(await page.locator("#period-from").inputValue(), "2026-01-02T01:30:05");
      await page.locator("#period-to").fill("2026-01-02T03:00:05");
      await page.getByRole("button", { name: "Show", exact: true }).click();
      await page.waitForURL(/from=2026-01-01T20:00:05.000Z&to=2026-01-01T21:30:05.000Z/);
      // The page is faint while it loads.
      await page.waitForFunction(() => !document.querySelector(".waiting"));
      await page.setViewportSize(PHONE);
      assert.deepEqual(await violations(page), []);
    },
    { timezoneId: "Asia/Kolkata" },
  ));
