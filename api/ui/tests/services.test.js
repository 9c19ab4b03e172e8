// The pages of services and the map, on a real node. demo.test.js compares two versions.

import assert from "node:assert/strict";
import { test } from "node:test";
import { PHONE } from "./support/browser.js";
import { chain, flush } from "./support/counts.js";
import { MARKUP, TRAP } from "./support/hostile_trace.js";
import { KIND } from "./support/otlp.js";
import { setStage } from "./support/stage.js";
import { waitFor } from "./support/wait.js";

const POLICY = `
decision: { idle: 200ms, max_age: 10s }
policies:
  - { name: all, type: always_sample }
`;

const server = (service, more) => ({ service, kind: KIND.server, ...more });
const failed = (service, kind, attributes) => ({ service, kind, attributes, error: "no" });
const client = (service, attributes) => failed(service, KIND.client, attributes);
const QUEUE = { "messaging.destination.name": "orders" };

/** Every type of edge. All calls fail, so each row has both links. */
const shop = [
  ...chain(
    server("shop", { error: "no" }),
    client("shop", { "server.address": "pay.shop.svc.cluster.local" }),
    server("pay"),
    client("pay", { "url.full": "https://psp.example:8443/charge" }),
  ),
  ...chain(
    server("shop"),
    failed("shop", KIND.producer, QUEUE),
    failed("mail", KIND.consumer, QUEUE),
    client("mail", { "db.system": "redis", "db.namespace": "texts" }),
  ),
  ...chain(
    server("shop"),
    failed("shop", KIND.producer, { "aws.sns.topic.arn": "arn:aws:sns:eu:1:news" }),
    failed("mail", KIND.consumer, { "rabbit.queue": "amq.gen-7" }),
  ),
  ...chain(server("shop"), failed("mail", KIND.internal)),
  ...["a", "b"].flatMap((host) =>
    chain(
      server("shop"),
      client("shop", { "db.type": "sql", "db.name": "", "peer.hostname": host }),
    ),
  ),
  ...["", ":81"].flatMap((port) =>
    chain(server("shop"), client("shop", { "http.url": `http://tax${port}/` })),
  ),
  ...[1, 22].flatMap((row) =>
    chain(
      server("shop", {
        name: `get cart.${row}.price`,
        error: "no",
        resource: { "deployment.environment": "test" },
      }),
    ),
  ),
];
const EDGES = [
  "(temporary) to mail",
  "shop to news",
  "shop to mail",
  "shop to sql@a",
  "shop to sql@b",
  "shop to tax:80",
  "shop to tax:81",
  "mail to redis/texts",
  "orders to mail",
  "pay to psp.example",
  "shop to orders",
  "shop to pay",
  "user to shop",
];
/** No call fails between two queues. */
const FORWARDED = ["news to (temporary)"];

/** Names, and how the pages show them. */
const HOSTILE = [
  [MARKUP, MARKUP],
  ["..", ".."],
  ["../a%2F\"'\\?#", "../a%2F\"'\\?#"],
  ["gpj.\u202eexe\u200f", "gpj.‹202E›exe‹200F›"],
  ["(é".repeat(100), `${"(é".repeat(85)}(`],
];
const hostile = HOSTILE.flatMap(([name]) =>
  chain(server(name, { name, error: "no", resource: { "service.version": name } })),
);
/** More operations than a service may have in a minute. */
const startMs = Date.now() - 5_000;
const flood = Array.from({ length: 510 }, (_, at) => ({
  service: "ids",
  name: `GET /${at}`,
  startMs,
}));

const stage = setStage({ policy: POLICY, spans: [...shop, ...hostile, ...flood] });

async function answerOf(path) {
  return (await fetch(stage.programs[0].url + path)).json();
}

/** The edges of servers are counted once their traces are idle. */
function waitForEdges() {
  return waitFor("all edges", async () => {
    await flush(stage.programs[0]);
    const { edges } = await answerOf("/v1/services/map?last=15m");
    return edges.length === EDGES.length + FORWARDED.length + HOSTILE.length;
  });
}

/** Checks that the searches of a row find a trace. */
async function assertSearchesFind(row, count = 2) {
  const links = row.getByRole("link", { name: /^(failed|slow) traces of/ });
  await links.first().waitFor();
  const queries = await links.evaluateAll((all) => all.map((link) => link.search));
  assert.equal(queries.length, count);
  for (const query of queries) {
    await waitFor(`a trace for ${decodeURIComponent(query)}`, async () => {
      const { traces, error } = await answerOf(
        `/v1/traces/search${query.replace(/&baseline=[^&]*/, "")}&hints=false`,
      );
      assert.ifError(error);
      return traces.length > 0;
    });
  }
}

test("the map draws callers on the left, links each edge to its traces, and focuses on a service", () =>
  stage.withPage(async (page) => {
    await waitForEdges();
    await page.goto("/map");
    const drawing = page.getByRole("group", { name: /^Map/ });
    const path = ["user starts traces", "shop service", "orders queue", "mail service"];
    const places = [];
    for (const text of [...path, "redis/texts database"]) {
      const node = drawing.locator(".node", { hasText: text.replace(" ", "") });
      places.push((await node.boundingBox()).x);
    }
    assert.ok(
      places.slice(1).every((x, at) => x > places[at]),
      String(places),
    );
    for (const edge of [...EDGES, ...FORWARDED]) {
      const has = page.getByRole("link", { name: `slow traces of ${edge}` });
      await assertSearchesFind(page.getByRole("row").filter({ has }), EDGES.includes(edge) ? 2 : 1);
    }

    await drawing.getByRole("link", { name: "pay service" }).press("Enter");
    await page.getByText("3 nodes and 2 edges").waitFor();
    await drawing.getByRole("link", { name: "pay service" }).press("Enter");
    await page.getByRole("table", { name: "Callers" }).getByText("shop").waitFor();
    assert.match(
      await page.getByRole("table", { name: "Callers" }).getByTitle(/^p50/).textContent(),
      /^2\d.*ms/,
    );
    await page.getByRole("table", { name: "Callees" }).getByText("outside host").waitFor();
  }));

test("hostile names stay text, and lead to their own pages and traces", () =>
  stage.withPage(
    async (page) => {
      await waitForEdges();
      const assertIsSound = async () => {
        const state = (trap) => [window[trap], document.documentElement.scrollWidth];
        assert.deepEqual(await page.evaluate(state, TRAP), [undefined, PHONE.width]);
      };
      await page.goto("/services");
      const addresses = [];
      for (const [, name] of HOSTILE) {
        addresses.push(await page.getByRole("link", { name, exact: true }).getAttribute("href"));
      }
      await assertIsSound();
      for (const [at, [, name]] of HOSTILE.entries()) {
        await page.goto(`${addresses[at]}&by=${at % 2 ? "operation" : "version"}`);
        await assertSearchesFind(page.getByRole("table", { name: /^(Versions|Operations)$/ }));
        assert.equal(await page.getByRole("heading", { level: 1 }).textContent(), name);
        await assertIsSound();
      }
    },
    { viewport: PHONE },
  ));

test("the order and the filter are in the address, and (other) has no search", () =>
  stage.withPage(async (page) => {
    await waitForEdges();
    await page.goto("/services");
    await page.getByRole("button", { name: "Service", exact: true }).click();
    await page.getByLabel("Filter by name").fill("P");
    await page.reload();
    await page.getByText("The filter leaves 4 of 9 services").waitFor();
    const names = await page.getByRole("rowheader").allTextContents();
    assert.deepEqual(names.slice(-2), ["pay", "shop"]);

    await page.goto("/services/ids");
    const other = page.getByRole("row", { name: /^\(other\).* no search$/ });
    await other.waitFor();
    assert.equal(await other.getByRole("link").count(), 0);
    await page.getByText("(other) sums up the spans").waitFor();
  }));

test("environments are told apart, and numbered operations are one row", () =>
  stage.withPage(async (page) => {
    await waitForEdges();
    await page.goto("/services");
    await page.getByText("join several environments").waitFor();
    await page.getByLabel("By environment").check();
    await page.getByRole("link", { name: "shop (test)", exact: true }).click();
    await page.getByText("2 requests").waitFor();
    const operations = page.getByRole("table", { name: "Operations" });
    assert.deepEqual(await operations.getByRole("rowheader").allTextContents(), [
      "get cart.{}.price",
    ]);
    await assertSearchesFind(operations);
    await assertSearchesFind(page.getByRole("table", { name: "Callers" }));

    await page.getByRole("link", { name: "On the map" }).click();
    await page.getByRole("link", { name: "shop (test) service" }).waitFor();
    await page.getByLabel("Environment and namespace").selectOption("All environments");
    await page.getByRole("link", { name: "shop service" }).click();
    await page.getByRole("link", { name: "By environment" }).click();
    await assertSearchesFind(page.getByRole("row", { name: /^\(none\)/ }));
  }));

// The tests below have their spans in a past hour, where those above do not see them.
const HOUR = (Math.floor(Date.now() / 3_600_000) - 4) * 3_600_000;
const minute = (at) => HOUR + at * 60_000;
const during = (from, to) =>
  `from=${new Date(minute(from)).toISOString()}&to=${new Date(minute(to)).toISOString()}`;
const request = (service, at, more) =>
  server(service, { name: "work", startMs: minute(at) + 1_000, ...more });
const times = (length, make) => Array.from({ length }, (_, at) => make(at)).flat();
const rowsOf = (page, name) => page.getByRole("table", { name }).locator("tbody tr");

async function withSpans(spans, use, options) {
  await stage.send(spans);
  await flush(stage.programs[0]);
  await stage.withPage(use, options);
}

async function foundBy(link) {
  const query = new URLSearchParams(await link.evaluate(({ search }) => search));
  query.delete("baseline");
  return (await answerOf(`/v1/traces/search?${query}`)).traces
    .map((one) => one.rootOperation)
    .sort();
}

// Services that began after the range, and rare ones, were called silent.
test("a service is silent only if its spans were to be expected", () =>
  withSpans(
    [
      ...times(30, (at) => request("stopped", at / 3)),
      ...times(30, (at) => request("yesterday", at - 600)),
      ...times(30, (at) => request("later", 40 + at / 3)),
      ...times(12, (at) => request("rare", 8 - 20 * at)),
      request("once", 10),
    ],
    async (page) => {
      await page.goto(`/services?${during(10, 25)}`);
      const rows = rowsOf(page, "Services");
      await rows.filter({ hasText: /rare.*span at/ }).waitFor();
      const states = (await rows.allInnerTexts()).map((text) => [
        text.match(/\w+/)[0],
        /silent/.test(text),
      ]);
      assert.deepEqual(Object.fromEntries(states), {
        stopped: true,
        yesterday: true,
        rare: false,
        once: false,
      });
    },
  ));

// A list led to all traces with its first element, and too many values led to advice about TraceQL.
test("groups have a p95, link whole lists, and say what they may lack", () =>
  withSpans(
    [
      ...times(40, (at) =>
        request("club", 60, { durationMs: at ? 100 : 900, attributes: { roles: ["a", "b"] } }),
      ),
      request("club", 60, { name: "wanted", attributes: { roles: ["a", "c"] } }),
      request("club", 60, { attributes: { roles: ["a", "c", "d"] } }),
      request("club", 60, { traceState: "ot=th:8", attributes: { plan: "free" } }),
      ...times(40, (at) =>
        request("crowd", 62, {
          attributes: {
            user: Math.max(at, 4),
            tags: [`a${Math.max(at, 4)}`, "b"],
            sql: `${Math.max(at, 4)} ${"x".repeat(600)}`,
            body: ["x".repeat(4100), "y".repeat(2500), "z".repeat(2500), "rare"][
              [20, 32, 39, 40].findIndex((end) => at < end)
            ],
          },
        }),
      ),
      request("club", 60, { name: "large", attributes: { id: 2n ** 60n + 1n } }),
      request("club", 60, { attributes: { id: 2n ** 60n } }),
    ],
    async (page) => {
      const rows = rowsOf(page, "Groups");
      const caveat = page.getByText("a rare value may be missing");
      await page.goto(`/services/club?${during(60, 61)}&groupBy=roles`);
      assert.deepEqual(await foundBy(rows.getByRole("link", { name: '["a","c"]' })), ["wanted"]);
      const p95 = Number.parseFloat(await rows.first().getByRole("cell").nth(3).innerText());
      assert.ok(Math.abs(p95 - 100) <= 19, String(p95));
      assert.equal(await page.locator("#grouped p.soft").count(), 0);
      await page.goto(`/services/club?${during(60, 61)}&groupBy=plan`);
      await caveat.waitFor();
      await page.goto(`/services/club?${during(60, 61)}&groupBy=id`);
      assert.deepEqual(await foundBy(rows.getByRole("link", { name: String(2n ** 60n + 1n) })), [
        "large",
      ]);
      // A real refusal takes over 10,000 values, and several seconds.
      const refusal = {
        status: 400,
        json: { error: { code: "invalid", message: "too many", limit: "10000 series" } },
      };
      for (const key of ["user", "tags", "sql"]) {
        await page.route(/query\/series/, (route) => route.fulfill(refusal), { times: 1 });
        await page.goto(`/services/crowd?${during(62, 63)}&groupBy=${key}`);
        await page.getByText("only the most frequent").waitFor();
        assert.match(await rows.first().innerText(), /^\D*4\D+5\s/);
      }
      // The busiest value is too long for a query, and the third does not fit beside the second.
      await page.route(/query\/series/, (route) => route.fulfill(refusal), { times: 1 });
      await page.goto(`/services/crowd?${during(62, 63)}&groupBy=body`);
      await page.getByText("The list lacks 1 frequent value that").waitFor();
      assert.match(await rows.innerText(), /^y\D+12\s/);
      await page.route(/query\/series/, (route) => route.fulfill(refusal));
      await page.reload();
      await page.getByText("too many values to count").waitFor();
    },
    { expected: /status of 400/ },
  ));

// Counts and searches filled the gaps differently, p95 had no curve, and two sentences claimed more than was known.
test("an operation with gaps counts the spans that its links find", () => {
  const own = ["7", "ann@example.org", "0a1b2c3d-abcd-4abc-8abc-0123456789AB"].map(
    (id) => `GET /u/${id}`,
  );
  const spans = [...own, "GET /u/me", "GET /u/7/cart", "GET /u/7.json"].map((name) =>
    request("users", 72, {
      name,
      durationMs: own.includes(name) ? 100 : 900,
      parentSpanId: "1".repeat(16),
    }),
  );
  return withSpans(spans, async (page) => {
    await page.goto(`/operation?service=users&name=GET /u/…&${during(70, 75)}`);
    assert.deepEqual(await foundBy(page.getByRole("link", { name: "All traces" })), own.toSorted());
    await page.getByText(`${own.length} calls, of which`).waitFor();
    await page.getByText("Values as a table").last().click();
    await page
      .locator("#series")
      .getByRole("cell", { name: /^100\sms/ })
      .waitFor();
    await rowsOf(page, "Callers").getByText("parent span is missing").waitFor();
    await page.goto(`/calls?${during(70, 75)}`);
    await page.getByText(`was found in ${spans.length} traces`).waitFor();
  });
});

// The heat map of one service marked the new versions of all.
test("a heat map marks only the versions of services in its traces", () =>
  withSpans(
    times(20, (at) => {
      const resource = { "service.version": at < 10 ? "1" : "2" };
      return [
        ...chain(request("bill", 80 + at), request("tax", 80 + at, { resource })),
        request("unrelated", 80 + at, { resource }),
      ];
    }),
    async (page) => {
      await page.goto(`/?service=bill&${during(85, 100)}`);
      await page.getByText("new: tax 2").waitFor();
      assert.deepEqual(await page.locator("#plot .release").allTextContents(), ["new: tax 2"]);
    },
  ));

test("operations that differ by an id in their path are one row", () => {
  const names = ["GET /o/0a1b2c3d-abcd-4abc-8abc-0123456789ab", "GET /o/7"];
  return withSpans(
    [...names, "GET /o/feed"].map((name) => request("orders", 110, { name, error: "no" })),
    async (page) => {
      await page.goto(`/services/orders?${during(110, 111)}`);
      const row = page.getByRole("row", { name: "GET /o/{}" });
      assert.deepEqual(await foundBy(row.getByRole("link", { name: /^failed/ })), names);
    },
  );
});
