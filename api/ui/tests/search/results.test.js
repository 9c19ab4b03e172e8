// The table of results, and the selections and scopes that lead to it.

import assert from "node:assert/strict";
import { test } from "node:test";
import { MARKUP } from "../support/hostile_trace.js";
import { KIND, newTraceId } from "../support/otlp.js";
import { editor, listed, traces, withQuery } from "../support/search_page.js";
import { setStage } from "../support/stage.js";

const START_MS = Date.now() - 120_000;
const requests = (length, of) =>
  Array.from({ length }, (_, at) => ({
    traceId: newTraceId(),
    kind: KIND.server,
    startMs: START_MS + at,
    ...of(at),
  }));
const request = (name, durationMs, plan, more) => ({
  name,
  durationMs,
  attributes: { "the plan": plan, ...more },
});

/** They are slow for their operation, but faster than every report. */
const slow = requests(5, (at) => request("GET /cart", 200 - at, MARKUP));
const staged = requests(2, () => ({
  name: "GET /new",
  resource: { "deployment.environment": "staging" },
}));
const stage = setStage({
  isCounted: true,
  spans: [
    ...slow,
    ...requests(95, () => request("GET /cart", 10, "free")),
    ...requests(20, (number) => request("GET /report", 3000, "free", { number })),
    ...requests(3, () => ({ name: "half", parentSpanId: "00000000000000ff" })),
    ...staged,
  ],
});
const ids = (spans) => spans.map(({ traceId }) => traceId);

test("slow traces are slow for their own operation, and a saved search keeps order and columns", () =>
  stage.withPage(async (page) => {
    await page.goto("/");
    assert.deepEqual(await listed(page, 5), ids(slow).reverse());
    await page.getByRole("button", { name: "Duration" }).click();
    assert.deepEqual(await listed(page, 5), ids(slow));
    await page.getByRole("button", { name: "Add a column…" }).press("Enter");
    await page.getByRole("dialog").getByRole("button", { name: "the plan" }).press("Enter");
    await page.getByRole("button", { name: "Save this search" }).click();
    await page.goto("/limits");
    await editor(page).click();
    await page.getByRole("option", { name: "saved" }).click();
    assert.deepEqual(await listed(page, 5), ids(slow));
    assert.equal(await traces(page).getByRole("cell", { name: MARKUP }).count(), 5);
  }));

test("a difference is grouped within its service", () =>
  stage.withPage(async (page) => {
    await page.goto("/");
    await page.getByRole("button", { name: "Group by the plan" }).click();
    await page.getByRole("heading", { level: 1, name: "shop" }).waitFor();
    await page.getByRole("row", { name: /^free 115 0 %/ }).waitFor();
  }));

test("the caveats of a long list of groups are not scrolled out of sight", () =>
  stage.withPage(async (page) => {
    await page.route(/query\/series/, async (route) => {
      const answer = await (await route.fetch()).json();
      await route.fulfill({ json: { ...answer, hints: ["one", "two", "three", "four"] } });
    });
    await page.goto("/?groupBy=number");
    const [all, last] = [page.locator("#groups"), page.getByText("Four.")];
    const bottom = ({ y, height }) => y + height;
    assert.ok(bottom(await last.boundingBox()) <= bottom(await all.boundingBox()));
  }));

test("a click on a difference or a group keeps the other traces to compare with", () =>
  stage.withPage(async (page) => {
    await page.goto("/");
    await page.getByRole("button", { name: `the plan = ${MARKUP}` }).click();
    await page.getByRole("heading", { name: "5 traces in all" }).waitFor();
    await page.getByRole("row", { name: /the plan = .* 100 % 0 %/ }).waitFor();
    await page.goto("/?groupBy=the+plan");
    await page.getByRole("row", { name: /^free 115 0 %/ }).waitFor();
    await page.getByRole("table", { name: "Groups" }).getByRole("link", { name: MARKUP }).click();
    await page.getByRole("heading", { name: "5 traces in all" }).waitFor();
    assert.equal(await page.locator("main :is(img, script)").count(), 0);
    await page.goto(withQuery("{ duration = 200ms }"));
    await page.getByText("There are too few traces to compare.").waitFor();
  }));

test("a trace that has half arrived is no root operation", () =>
  stage.withPage(async (page) => {
    await page.goto("/?selected=all");
    await page.getByText("and 3 traces whose root has not arrived").waitFor();
    assert.doesNotMatch(
      await page.getByRole("list", { name: "Root operations" }).textContent(),
      /half/,
    );
  }));

test("the environment and the time range travel with each click, and stay out of the query", () =>
  stage.withPage(async (page) => {
    await page.goto("/services");
    await page.getByLabel("Time range").selectOption("1h");
    await page.getByLabel("Environment and namespace").selectOption("staging");
    await page.getByRole("link", { name: "shop (staging)", exact: true }).waitFor();
    await page.getByRole("link", { name: "Traces", exact: true }).click();
    await page.getByRole("button", { name: "shop GET /new" }).click();
    assert.deepEqual(await listed(page, 2), ids(staged).reverse());
    assert.doesNotMatch(await editor(page).inputValue(), /staging/);
    await page.getByRole("link", { name: "Calls", exact: true }).click();
    await page.getByText("The figures are those of 2 traces.").waitFor();
    assert.equal(await page.getByLabel("Time range").inputValue(), "1h");
    await page.goto("/?environment=(none)&selected=all");
    await page.getByRole("heading", { name: "123 traces in all" }).waitFor();
  }));

// Only the operations of the newest thousand requests had a threshold.
test("an old request to GraphQL is slow for its own operation", () =>
  stage.withPage(async (page) => {
    const spans = requests(1300, (at) => ({
      service: "graph",
      name: "POST",
      durationMs: at >= 100 ? 500 : at === 50 ? 90 : 10,
      attributes: { "graphql.operation.name": at < 100 ? "Old" : "New" },
    }));
    await stage.send(spans);
    await page.goto("/?service=graph");
    assert.deepEqual(await listed(page, 1), [spans[50].traceId]);
    // Only the attributes of servers and roots could be grouped.
    const inner = { parentSpanId: "00000000000000ff", attributes: { field: "inbox" } };
    await stage.send([
      { ...inner, traceId: spans[0].traceId, kind: KIND.internal, startMs: START_MS },
    ]);
    await page.goto("/?groupBy=field");
    await page.getByRole("row", { name: /^inbox 1 / }).waitFor();
  }));

// Requests without a name had the threshold of a slow operation beside them.
test("a request to GraphQL without a name is slow among its like", () =>
  stage.withPage(async (page) => {
    for (const total of [200, 5000]) {
      const spans = requests(total, (at) => ({
        service: `graph${total}`,
        name: "POST /api",
        startMs: START_MS + at,
        durationMs: at % 2 ? 500 : at === 50 ? 300 : 10,
        attributes: at % 2 ? { "graphql.operation.name": "Report" } : {},
      }));
      await stage.send(spans);
      await page.goto(`/?service=graph${total}&selected=outliers`);
      assert.deepEqual(await listed(page, 1), [spans[50].traceId]);
    }
  }));

// The doubt about dropped spans took the place of this sentence.
test("an empty result says so beside a doubt", () =>
  stage.withPage(async (page) => {
    await page.route(/traces\/search/, async (route) => {
      const json = await (await route.fetch()).json();
      json.receipt.storeUnchecked = true;
      await route.fulfill({ json });
    });
    await page.goto("/?service=nobody");
    await page.getByText(/No traces match.*has not reached its cold store/).waitFor();
  }));
