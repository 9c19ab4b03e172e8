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
