import assert from "node:assert/strict";
import { test } from "node:test";
import { violations } from "./support/accessibility.js";
import { chain, flush } from "./support/counts.js";
import { KIND, newTraceId } from "./support/otlp.js";
import { traces } from "./support/search_page.js";
import { setStage } from "./support/stage.js";
import { waitFor } from "./support/wait.js";

const TRACES = 40;
const PERIOD_MS = 200_000;
const BEGIN = Math.floor(Date.now() / 1000) * 1000 - 3 * PERIOD_MS;
const QUERY = "SELECT <b>shelves</b>";
const at = (periods) => new Date(BEGIN + periods * PERIOD_MS).toISOString();
const TIMES = `from=${at(1)}&to=${at(2)}`;

/** In the second period, version 2 of `stock` makes 15 queries instead of one. */
function request(number) {
  const [traceId, startMs] = [newTraceId(), BEGIN + (number * PERIOD_MS) / TRACES];
  const [queries, version] = number < TRACES ? [1, "1"] : [15, "2"];
  const id = (span) => String(span).padStart(16, "0");
  const span = (own, parent, name, kind, from, durationMs) => ({
    ...{ traceId, name, kind, durationMs, startMs: startMs + from, spanId: id(own) },
    parentSpanId: parent ? id(parent) : undefined,
    ...(own >= 5 && { service: "stock", resource: { "service.version": version } }),
  });
  return [
    span(1, 0, "POST /checkout", KIND.server, 0, 20 + 3 * queries),
    span(2, 1, "authorize", KIND.internal, 1, 4),
    span(3, 2, "read key", KIND.internal, 2, 1),
    span(4, 1, "POST", KIND.client, 6, 6 + 3 * queries),
    span(5, 4, "POST /reserve", KIND.server, 7, 4 + 3 * queries),
    ...Array.from({ length: queries }, (_, n) => span(6 + n, 5, QUERY, KIND.client, 8 + 3 * n, 3)),
  ];
}

const spans = Array.from({ length: 2 * TRACES }, (_, number) => request(number)).flat();
/** Earlier, both hops from `gate` become slow, and its operation `sweep` vanishes. */
const hops = Array.from({ length: 2 * TRACES }, (_, number) => {
  const startMs = BEGIN + (number / TRACES - 20) * PERIOD_MS;
  const gate = { service: "gate", startMs, durationMs: number < TRACES ? 12 : 100 };
  const calls = ["left", "right"].flatMap((service) =>
    chain(
      { ...gate, name: `call ${service}`, kind: KIND.client },
      { service, name: `GET /${service}`, kind: KIND.server, startMs: startMs + 1, durationMs: 10 },
    ),
  );
  return number < TRACES ? [...calls, { ...gate, name: "sweep" }] : calls;
}).flat();
const stage = setStage({
  spans: [...spans, ...hops],
  policy: "decision: {idle: 100ms}\npolicies: [{name: all, type: always_sample}]",
});
const CAUSE = `stock: POST /reserve calls ${QUERY} 15 times, was 1, in version 2`;

test("a service, an edge and a range of the heat map lead to the cause", () =>
  stage.withPage(async (page) => {
    await waitFor("the edges of the map", async () => {
      await flush(stage.programs[0]);
      return (await (await page.request.get(`/v1/services/map?${TIMES}`)).json()).edges.length >= 2;
    });
    for (const path of [
      `/services/shop?${TIMES}`,
      `/map?${TIMES}`,
      `/?selected=${at(1)},${at(2)},,`,
    ]) {
      await page.goto(path);
      await page.getByRole("link", { name: "What changed?" }).first().click();
      await page.getByText(CAUSE).waitFor();
    }
    await page.getByRole("heading", { name: "POST /checkout takes 65 ms, was 23 ms." }).waitFor();
    const row = await page.getByRole("row").filter({ hasText: QUERY }).textContent();
    assert.match(row, /cause .*1 → 15.*\+42/);
    assert.equal(await page.getByText("shop read key").isVisible(), false);
    await page.getByRole("button", { name: "Calls of POST /reserve" }).click();
    const folded = page.getByRole("row").filter({ hasText: "stock POST /reserve" });
    assert.match(await folded.getByRole("cell").last().textContent(), /^\+42/);
    await page.getByRole("button", { name: "Calls of authorize" }).click();
    await page.getByText("shop read key").waitFor();
    assert.deepEqual(await violations(page), []);

    await page.getByRole("link", { name: "Compare with before" }).click();
    await page.getByText(/B is 42.0 ms slower/).waitFor();
    await page.goBack();
    await page.getByRole("link", { name: "All such traces" }).click();
    await traces(page)
      .nth(TRACES - 1)
      .waitFor();
    assert.equal(await traces(page).count(), TRACES);
  }));

test("the address holds the periods that are chosen or dragged", () =>
  stage.withPage(async (page) => {
    const time = (name) => Date.parse(new URL(page.url()).searchParams.get(name));
    await page.goto(`/explain?${TIMES}`);
    await page.getByRole("button", { name: "yesterday" }).click();
    await page.getByText("No traces were found in the baseline").waitFor();
    assert.equal(time("from") - time("baselineFrom"), 86_400_000);
    await page.getByRole("button", { name: "just before" }).click();
    await page.getByText(CAUSE).waitFor();

    const { x, y, width } = await page.getByRole("button", { name: "Period" }).boundingBox();
    await page.mouse.move(x + width / 2, y + 50);
    await page.mouse.down();
    await page.mouse.move(x, y + 50);
    await page.mouse.up();
    await page.waitForURL(/baselineTo/);
    assert.ok(Math.abs(time("from") - Date.parse(at(0.5))) <= 2000, page.url());
    assert.deepEqual([time("baselineTo"), time("to")], [time("from"), time("from") + PERIOD_MS]);
  }));

test("a slow hop leads to the charts of its caller, and a vanished operation to its calls", () =>
  stage.withPage(async (page) => {
    await page.goto(`/explain?from=${at(-19)}&to=${at(-18)}`);
    const cause = page.getByText("gate: the hop from gate to GET /left").locator("..");
    const href = await cause.getByText("Charts of the caller").getAttribute("href");
    assert.match(href, /\/services\/gate\?/);
    await page.getByLabel("Root operations").getByRole("link", { name: "sweep" }).click();
    await page.getByText(`${TRACES} calls, `).waitFor();
  }));
