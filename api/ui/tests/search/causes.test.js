// The first page on an application with three faults. Most traces are a worker's heartbeats, which once made
// `service.name` and `http.flavor` the greatest differences.

import assert from "node:assert/strict";
import { test } from "node:test";
import { DESKTOP, PHONE } from "../support/browser.js";
import {
  heartbeat,
  history,
  ITEMS,
  order,
  productPage,
  REVIEWS,
  spansOf,
} from "../support/flask_shop.js";
import { listed, traces, withQuery } from "../support/search_page.js";
import { setStage } from "../support/stage.js";

const TABLE = "sqlite3.OperationalError: no such table: product_reviews";
const JOB = "ValueError: user … has no email address for the receipt of order …";
const START_MS = Date.now() - 120_000;

const many = (length, call) =>
  Array.from({ length }, (_, at) => spansOf(call(at), START_MS + at * 200)).flat();
const stage = setStage({
  spans: [
    ...many(400, heartbeat),
    ...many(80, (id) => productPage(id, id % 4 === 0 ? 500 : 200)),
    ...many(3, (id) => productPage(900 + id, 404)),
    ...many(40, (user) => order(user, user % 5 === 0 ? "FAILURE" : "SUCCESS")),
    ...many(12, history),
  ],
});

async function entries(page, name) {
  const items = page.getByRole("list", { name }).getByRole("listitem");
  await items.first().waitFor();
  return items.allTextContents();
}

test("the first page names a missing table, an exception in a job and a query in a loop", () =>
  stage.withPage(async (page) => {
    await page.goto("/");
    const failures = await entries(page, "Failures");
    const first = `first at ${new Date(START_MS).toISOString().slice(11, 19)} UTC`;
    // Just after midnight the time has a day.
    assert.deepEqual(
      failures.map((text) => text.replace(/\d{4}-\d\d-\d\d /, "")),
      [
        `20 ${TABLE} in catalog SELECT · ${first}`,
        `8 ${JOB} in worker run/shop.send_receipt · ${first}`,
        `3 HTTP 404 (at catalog:8000) in storefront GET · ${first}`,
      ],
    );
    assert.deepEqual(await entries(page, "Repeated calls"), [
      `30 × ${ITEMS} by orders for GET /account/<int:user>/orders · 117 ms of 133 ms · in 4 of 4 traces examined`,
    ]);
    const loop = await page.getByRole("button", { name: ITEMS }).boundingBox();
    assert.ok(loop.y + loop.height < (await traces(page).first().boundingBox()).y);
    assert.equal(await traces(page).filter({ hasText: TABLE }).count(), 20);

    await page.getByRole("link", { name: "first at" }).nth(1).click();
    await page.getByText(/Failed first in worker .*: ValueError: user 0 has no/).waitFor();
  }));

test("differences are those within a route, and one row has all that say the same", () =>
  stage.withPage(async (page) => {
    await page.goto("/");
    const row = page.getByRole("row").nth(1);
    await row.getByRole("button", { name: REVIEWS }).waitFor();
    const all = await page.locator("#differences").textContent();
    assert.doesNotMatch(all, /service\.name|http\.flavor|http\.route/);
    assert.match(all, /a sample of 31 selected and 64 other traces/);
    await row.getByRole("button", { name: "alike" }).click();
    await page.getByRole("button", { name: "http.url has include=reviews" }).click();
    await listed(page, 20);
  }));

test("each cause leads to its traces, also from a search for another service", () =>
  stage.withPage(async (page) => {
    const causes = { [TABLE]: 20, [JOB]: 8, "HTTP 404": 3, [ITEMS]: 12, "GET /products": 23 };
    for (const [name, count] of Object.entries(causes)) {
      await page.goto(withQuery('{ resource.service.name = "storefront" }'));
      await page.getByRole("button", { name: "+2 more" }).click();
      await page.getByRole("button", { name }).click();
      await listed(page, count);
    }
  }));

test("the list stays in its place while the chart and the causes arrive", async () => {
  for (const viewport of [DESKTOP, PHONE]) {
    const check = async (page) => {
      const held = new Promise((resolve) => page.route(/traces\/distribution/, resolve));
      await page.goto("/");
      await listed(page, 31);
      const before = await traces(page).first().boundingBox();
      await (await held).continue();
      await entries(page, "Failures");
      assert.deepEqual(await traces(page).first().boundingBox(), before);
    };
    await stage.withPage(check, { viewport });
  }
});

test("the count and first time of more failures than are read are marked as estimates", () =>
  stage.withPage(async (page) => {
    const earlier = (_, id) => spansOf(productPage(id, 500), START_MS - 1_800_000 + id);
    await stage.send(Array.from({ length: 100 }, earlier).flat());
    await page.goto("/?last=1h");
    const [table, job] = await entries(page, "Failures");
    assert.match(table, /^≈ 120 sqlite3.* or earlier$/);
    assert.match(job, /^≈ 8 ValueError/);
    await page.getByText("estimated from 80 traces").waitFor();
  }));
