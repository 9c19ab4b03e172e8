import assert from "node:assert/strict";
import { test } from "node:test";
import { chain, flush } from "./support/counts.js";
import { order, spansOf } from "./support/flask_shop.js";
import { newTraceId } from "./support/otlp.js";
import { setStage } from "./support/stage.js";
import { checkout, FAILED_SPAN } from "./support/traces.js";

const stage = setStage();

test("the operation that became slower is named and selected", () =>
  stage.withPage(async (page) => {
    const [usual, slow] = [checkout(), checkout({ slowerMs: 840 })];
    await stage.send([...usual.spans, ...slow.spans]);
    await page.goto(`/trace/${slow.traceId}`);
    await page.getByRole("link", { name: "Compare" }).click();
    await page.getByText("No healthy trace of this operation").waitFor();
    await page.getByLabel("A", { exact: true }).fill(usual.traceId);
    await page.keyboard.press("Enter");
    await page
      .getByRole("heading", { name: `840 ms of it in payment-service ${FAILED_SPAN}` })
      .waitFor();
    const selected = page.getByRole("row", { selected: true });
    assert.match(await selected.textContent(), new RegExp(FAILED_SPAN));
  }));

// Tail sampling keeps all slow traces and few others, so the median of the kept ones was an outlier.
test("the usual trace is chosen by weight, and the failure is named", () =>
  stage.withPage(async (page) => {
    const root = { service: "storefront", name: "POST /checkout" };
    const failed = spansOf(order(7, "FAILURE"), Date.now() - 5000);
    const healthy = [291, 2700, 2800, 2900].map((durationMs) => ({ ...root, durationMs }));
    await stage.send([...failed, ...healthy]);
    // The stage keeps every trace, so the answer gets the verdicts of a sampler.
    await page.route(/traces\/search/, async (route) => {
      const json = await (await route.fetch()).json();
      for (const trace of json.traces) {
        Object.assign(trace, { state: "kept", probability: trace.durationMs < 1000 ? 0.05 : 1 });
      }
      await route.fulfill({ json });
    });
    await page.goto(`/trace/${failed[0].traceId}`);
    await page.getByRole("link", { name: "Compare" }).click();
    await page.getByText("A storefront POST /checkout 291 ms").waitFor();
    await page
      .getByRole("heading", { name: /^B failed first in worker .*: ValueError: user 7/ })
      .waitFor();
  }));

test("the version before is offered, and the time range stays", () =>
  stage.withPage(async (page) => {
    const spans = [1, 2, 3, 3, 3, 3].map((version, at) => ({
      traceId: newTraceId(),
      service: "desk",
      name: "search",
      startMs: Date.now() - 60_000 + at * 1000,
      durationMs: version * 100,
      resource: { "service.version": `v${version}` },
    }));
    await stage.send(spans);
    await flush(stage.programs[0]);
    await page.route(/traces\/search/, async (route) => {
      const body = await (await route.fetch()).text();
      await route.fulfill({ body: body.replaceAll('"open"', '"kept"') });
    });
    await page.goto(`/trace/${spans[5].traceId}?last=6h`);
    await page.getByRole("link", { name: "Compare" }).click();
    await page.getByRole("link", { name: "Compare with a usual trace of version v2" }).click();
    await page.getByText("B ran on desk v3. A is a usual trace of version v2.").waitFor();
    await page.getByText("Trace A desk search 200 ms").waitFor();
    assert.match(page.url(), /last=6h/);
  }));

test("a click selects a row, whose names then lead to their pages, also in another namespace", () =>
  stage.withPage(async (page) => {
    const spans = chain(
      { resource: { "service.namespace": "front" } },
      { service: "mail", name: "inbox.7.read", resource: { "service.namespace": "back" } },
    );
    const { traceId, name } = spans[1];
    await stage.send(spans);
    await flush(stage.programs[0]);
    for (const path of [`/trace/${traceId}?`, `/compare?a=${traceId}&b=${traceId}&`]) {
      await page.goto(`${path}namespace=front`);
      const [grid, selected] = [
        page.getByRole("treegrid"),
        page.getByRole("row", { selected: true }),
      ];
      await selected.waitFor();
      if (path.startsWith("/compare")) await page.keyboard.press("ArrowRight");
      await grid.getByText("inbox").dblclick();
      assert.equal(await grid.getByRole("link").count(), 2);
      await selected.getByRole("link", { name: name.slice(0, 5) }).click();
      await page.getByRole("button", { name: "Show it in namespace back" }).click();
      await page.getByText(/^1 call, /).waitFor();
    }
    await page.goto("/services/mail?namespace=front");
    await page.getByText("This service has no spans in namespace front.").waitFor();
    await page.goto("/?service=mail&namespace=front");
    await page.getByRole("button", { name: "Search all environments" }).click();
    await page.locator(`#list a[href*="${traceId}"]`).first().waitFor();
  }));
