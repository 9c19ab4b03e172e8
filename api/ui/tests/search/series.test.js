// Charts of metrics queries.

import assert from "node:assert/strict";
import { test } from "node:test";
import { violations } from "../support/accessibility.js";
import { MARKUP } from "../support/hostile_trace.js";
import { editor, traces, withQuery } from "../support/search_page.js";
import { setStage } from "../support/stage.js";

const MINUTE_MS = 60_000;
const START_MS = (Math.floor(Date.now() / MINUTE_MS) - 10) * MINUTE_MS;
const RANGE = {
  from: new Date(START_MS).toISOString(),
  to: new Date(START_MS + 4 * MINUTE_MS).toISOString(),
  step: "1m",
};
const CUSTOMERS = 400;

/** A span in the middle of a minute of the range. */
const at = (minute, name, more) => ({
  name,
  startMs: START_MS + (minute + 0.5) * MINUTE_MS,
  ...more,
});
const slow = at(2, "pay", { durationMs: 900, error: "refused", attributes: { psp: "b" } });

const stage = setStage({
  spans: [
    ...[100, 200].map((durationMs) => at(0, "pay", { durationMs, attributes: { psp: "a" } })),
    slow,
    at(3, MARKUP),
    ...Array.from({ length: CUSTOMERS }, (_, customer) =>
      at(customer % 4, "visit", { service: "web", attributes: { customer } }),
    ),
  ],
});

const legend = (page) => page.getByRole("table", { name: "Legend" });

/** The rows of the table of values, without their times. */
async function values(page) {
  const table = page.getByRole("group", { name: "Values", exact: true });
  if (!(await table.isVisible())) await page.getByText("Values as a table").click();
  await table.waitFor();
  return table
    .locator("tbody tr")
    .evaluateAll((rows) =>
      rows.map((row) => [...row.cells].slice(1).map((cell) => cell.textContent)),
    );
}

test("a series has units and gaps, and its values are under the pointer and in a table", () =>
  stage.withPage(async (page) => {
    await page.goto(withQuery('{ name = "pay" } | avg_over_time(duration)', RANGE));
    await page.getByRole("heading", { name: "1 series, in steps of 1 min" }).waitFor();
    assert.match((await values(page)).join(" "), /^(– )*150 ms – 900 ms –/);
    assert.deepEqual(await violations(page), []);

    const chart = page.getByRole("img", { name: "1 series" });
    const { x, y, width } = await chart.boundingBox();
    await page.mouse.move(x + width * 0.7, y + 150);
    await page.locator(".tip").getByText("900 ms").waitFor();

    await page.mouse.down();
    await page.mouse.move(x + width * 0.95, y + 150);
    await page.mouse.up();
    await page.waitForURL(({ searchParams }) => searchParams.get("from") > RANGE.from);
  }));

test("an exemplar opens its trace, from the chart and from the list", () =>
  stage.withPage(async (page) => {
    await page.goto(withQuery("{ status = error } | rate()", RANGE));
    await page.getByText("Exemplars").click();
    const link = page.getByRole("region", { name: "Series" }).getByRole("link");
    const href = await link.getAttribute("href");

    // The five steps begin a minute before the range, and exemplars of a rate lie in a strip at the bottom.
    const { x, y, width, height } = await page.getByRole("img").boundingBox();
    await page.mouse.move(x + width * (3.5 / 5), y + height - 9);
    await page.locator(".exemplar").click();
    await page.getByRole("row", { selected: true }).getByText("pay").waitFor();
    assert.ok(page.url().includes(href), `${page.url()} is not ${href}`);
  }));

test("the legend picks among hundreds of series, and labels stay text", () =>
  stage.withPage(async (page) => {
    await page.goto(withQuery('{ name = "visit" } | count_over_time() by (span.customer)', RANGE));
    await page.getByRole("heading", { name: `${CUSTOMERS} series` }).waitFor();
    await page.getByText("Only the 300 greatest series are drawn").waitFor();
    await legend(page).getByRole("button").first().click();
    assert.deepEqual((await values(page)).flat().sort(), ["0", "0", "0", "0", "1"]);

    await editor(page).fill("{} | rate() by (name)");
    await editor(page).press("Enter");
    await legend(page).getByRole("button", { name: MARKUP }).waitFor();
    assert.equal(await page.locator("main :is(img, script)").count(), 0);

    await editor(page).fill('{ name = "pay" }');
    await editor(page).press("Enter");
    await traces(page).first().waitFor();
    assert.equal(await legend(page).isVisible(), false);
  }));

test("a histogram has a row for each bucket, and a comparison begins with what differs", () =>
  stage.withPage(async (page) => {
    await page.goto(withQuery('{ name = "pay" } | histogram_over_time(duration)', RANGE));
    await page.getByRole("heading", { name: "Histogram" }).waitFor();
    const counts = (await values(page)).map((row) => row.join(""));
    assert.deepEqual(counts, ["0000", "1100", "0000", "0001", "0000"]);
    await page.getByRole("columnheader", { name: "up to 134 ms" }).waitFor();

    await page.goto(withQuery('{ name = "pay" } | compare({ status = error })', RANGE));
    await page.getByText("1 selected span and of 2 others").waitFor();
    const psp = page.getByRole("table").filter({ hasText: "span.psp" });
    assert.match(await psp.innerText(), /b\s+100 %\s+0 %\s+a\s+0 %\s+100 %/);
    assert.deepEqual(await violations(page), []);
  }));

test("an estimate and an incomplete answer say so", () =>
  stage.withPage(async (page) => {
    await page.route(/\/v1\/query\/series/, async (route) => {
      const answer = await (await route.fetch()).json();
      const part = { node: "2", shards: [], ...RANGE, reason: "it did not answer" };
      const receipt = { ...answer.receipt, complete: false, missing: [part] };
      await route.fulfill({ json: { ...answer, isEstimate: true, receipt } });
    });
    await page.goto(withQuery("{} | rate()", RANGE));
    await page.getByText(/are estimates.*Incomplete\. node 2.*did not answer/).waitFor();
  }));

test("no line leads to the steps that are still running", () =>
  stage.withPage(async (page) => {
    await page.route(/\/v1\/query\/series/, async (route) => {
      const runningFrom = new Date(START_MS + 2 * MINUTE_MS).toISOString();
      await route.fulfill({ json: { ...(await (await route.fetch()).json()), runningFrom } });
    });
    await page.addInitScript(() => {
      const { prototype } = CanvasRenderingContext2D;
      const { lineTo } = prototype;
      prototype.lineTo = function (x, y) {
        globalThis.lineEnd = x / this.canvas.clientWidth;
        lineTo.call(this, x, y);
      };
    });
    await page.goto(withQuery("{} | rate() with(exemplars=false)", RANGE));
    await page.getByText("Spans of the shaded time are still arriving.").waitFor();
    const end = await page.waitForFunction(() => globalThis.lineEnd);
    // The middle of the third of five steps.
    assert.equal(Math.round((await end.jsonValue()) * 10), 5);
  }));
