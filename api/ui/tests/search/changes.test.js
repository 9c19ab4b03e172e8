// What the first page says when an incident is over, and when all traffic has stopped.

import assert from "node:assert/strict";
import { test } from "node:test";
import { chain } from "../support/counts.js";
import { KIND } from "../support/otlp.js";
import { setStage } from "../support/stage.js";

const END_MS = Math.floor(Date.now() / 60_000 - 20) * 60_000;
const at = (minutes) => new Date(END_MS + minutes * 60_000).toISOString();

/** Twenty requests a minute for half an hour. Those of `money` fail from twelve to nine minutes before the end, and those of `shop` are slower in the last two. */
const requests = (namespace) =>
  Array.from({ length: 600 }, (_, number) => ({
    ...{
      service: namespace,
      name: "GET /",
      kind: KIND.server,
      resource: { "service.namespace": namespace },
    },
    startMs: END_MS - 3000 * (number + 1),
    durationMs: namespace === "shop" && number < 40 ? 100 : 40,
    error: namespace === "money" && number >= 180 && number < 240 ? "no funds" : undefined,
  }));
const query = (namespace, attributes) => ({
  ...{
    service: namespace,
    kind: KIND.client,
    startMs: END_MS,
    resource: { "service.namespace": namespace },
  },
  attributes: { "db.system": "sqlite", "db.statement": `SELECT ${namespace}`, ...attributes },
});
const stage = setStage({
  isCounted: true,
  spans: [
    ...requests("money"),
    ...requests("shop"),
    ...chain({ ...query("front", { customer: "a" }), error: "no stock" }, query("back")),
  ],
});

test("an incident that has ended says so, and hides neither a later one nor the end of all traffic", () =>
  stage.withPage(async (page) => {
    page.setDefaultTimeout(60_000);
    for (const [namespace, from, to, name] of [
      [
        "money",
        -15,
        0,
        new RegExp(`^Over since about .*${at(-9).slice(11, 16)}: GET / fails in 100 %`),
      ],
      ["", -15, 0, /^GET \/ takes 100 ms/],
      ["shop", -15, -3, "Nothing has changed"],
      ["money", -12, 3, "Traces have stopped arriving."],
      ["shop", 1, 6, "Traces have stopped arriving."],
    ]) {
      await page.goto(`/?namespace=${namespace}&from=${at(from)}&to=${at(to)}`);
      await page.getByRole("heading", { name }).waitFor();
      if (namespace) continue;
      await page
        .getByText(/^Something also changed .* in money/)
        .getByRole("link")
        .click();
      await page.getByRole("heading", { name: "GET / fails in 100 %" }).waitFor();
    }
  }));

// A minute without requests to a rare operation was named, and its link led to "Nothing has changed".
test("another time is not named if only its counts stand out", () =>
  stage.withPage(async (page) => {
    page.setDefaultTimeout(60_000);
    const alsoUnusual = [at(-8), at(-6)];
    const withOtherTime = async (route) =>
      route.fulfill({ json: { ...(await (await route.fetch()).json()), alsoUnusual } });
    await page.route(/v1\/explain/, withOtherTime, { times: 1 });
    const asksForIt = (request) => new URL(request.url()).searchParams.get("to") === at(-6);
    const compared = page.waitForEvent("requestfinished", asksForIt);
    await page.goto(`/?namespace=shop&from=${at(-15)}&to=${at(0)}`);
    await compared;
    await page.evaluate(() => new Promise(requestIdleCallback));
    assert.doesNotMatch(
      await page.getByRole("region", { name: "What changed" }).innerText(),
      /also/,
    );
  }));

test("a namespace has only its own calls and cost, but is grouped and narrowed by its callers", () =>
  stage.withPage(async (page) => {
    await page.goto("/calls?namespace=back&last=1h");
    assert.equal(await page.locator(".call code").innerText(), "SELECT back");
    await page.goto("/?namespace=back&last=1h&groupBy=customer");
    await page.getByRole("row", { name: /^a 1 100 %/ }).waitFor();
    await page.getByRole("button", { name: "no stock" }).click();
    await page.waitForURL(/q=/);
    await page.reload();
    await page.getByRole("heading", { name: "1 failed of 1 trace" }).waitFor();
    await page.goto("/policies?namespace=back");
    await page
      .locator("#cost-by-field")
      .getByRole("row", { name: /^back .*100 %/ })
      .waitFor();
  }));
