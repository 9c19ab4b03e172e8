import assert from "node:assert/strict";
import { test } from "node:test";
import { flush } from "./support/counts.js";
import { newTraceId } from "./support/otlp.js";
import { setStage } from "./support/stage.js";
import { checkout, paidCheckout } from "./support/traces.js";
import { waitFor } from "./support/wait.js";

const ERRORS_ONLY = `
decision: { idle: 200ms, max_age: 10m }
policies:
  - { name: errors, type: status_code, status_codes: [ERROR] }
`;

const hasParent = (span) => Boolean(span.parentSpanId);

const stage = setStage({ policy: ERRORS_ONLY });

test("a dropped trace can be kept, and the page of the policies counts it", () =>
  stage.withPage(async (page) => {
    const [failed, paid, other] = [checkout(), paidCheckout(), paidCheckout()];
    // A trace stays open until its root has come, however long the page takes.
    await stage.send([...failed.spans, ...other.spans, ...paid.spans.filter(hasParent)]);
    await page.goto(`/trace/${paid.traceId}`);
    await page.getByText(/^Still open/).waitFor();
    await stage.send(paid.spans.filter((span) => !hasParent(span)));
    // The page refreshes by itself.
    await page.getByText("Dropped: no policy kept it").waitFor();

    await page.goto("/policies");
    const row = (name) =>
      page
        .locator("#outcomes")
        .getByRole("row")
        .filter({ has: page.getByRole("rowheader", { name }) });
    const counts = async (name) =>
      (await row(name).getByRole("cell").allTextContents()).slice(0, 2);
    await row("kept by errors").waitFor();
    assert.deepEqual(await counts("kept by errors"), ["1", "12"]);
    assert.deepEqual(await counts("dropped"), ["2", "24"]);

    await page.goto(`/trace/${paid.traceId}`);
    await page.getByRole("button", { name: "Keep" }).click();
    await page.getByText("Kept because somebody asked for it").waitFor();
  }));

test("the reason for a decision claims nothing about other traces", () =>
  stage.withPage(async (page) => {
    const [traceId, startMs] = [newTraceId(), Date.now() - 5000];
    await stage.send([{ traceId, name: "job", startMs, durationMs: 2000, error: "late" }]);
    const outline = await (await page.request.get(`/v1/traces/${traceId}/outline`)).json();
    const reason = async (state, afterMs, fields) => {
      const decidedAt = new Date(startMs + afterMs).toISOString();
      const usual = { policy: "healthy", probability: 1, trigger: "idle", policyVersion: 7 };
      const json = { ...outline, state, decision: { ...usual, decidedAt, ...fields } };
      await page.route(/\/outline$/, (route) => route.fulfill({ json }));
      await page.goto(`/trace/${traceId}`);
      const text = await page.getByText(/^(Kept|Dropped)\b/).textContent();
      return text.replace(`${decidedAt.slice(11, 19)} UTC`, "TIME");
    };
    const moment = "Version 7 of the policies decided at TIME, on the spans that had come by then.";
    assert.equal(
      await reason("kept", 1000),
      `Kept by policy “healthy”. ${moment} By its own clock, the first failed span ended later.`,
    );
    assert.equal(
      await reason("kept", 3000, { policy: "errors", probability: 0.8 }),
      `Kept by policy “errors”, in a sample: this trace had a chance of about 80 %. ${moment}`,
    );
    assert.match(
      await reason("kept", 3000, { probability: 1 / 250, trigger: "pressure" }),
      /about 1 in 250\. .* TIME, early for lack of memory,/,
    );
    assert.equal(
      await reason("dropped", 3000, { policy: "", limitedBy: "kept_bytes_per_day" }),
      `Dropped to stay within the tenant's daily budget. ${moment}`,
    );
  }));

test("the cost is shown by service, by another field and by attribute", () =>
  stage.withPage(
    async (page) => {
      const attributes = { "debug.dump": Array.from({ length: 500 }, newTraceId).join("") };
      await stage.send([{ service: "<b>hoarder", name: "dump", error: "full", attributes }]);
      const first = (name) => page.getByRole("table", { name }).getByRole("rowheader").first();
      await waitFor("the span to be in a page", async () => {
        await flush(stage.programs[0]);
        const { rows } = await (await page.request.get("/v1/cost?by=key")).json();
        return rows.find(({ value }) => value === "debug.dump")?.diskBytes > 0;
      });
      await page.goto("/policies");
      assert.equal(await first("Cost by resource.service.name").textContent(), "<b>hoarder");
      assert.match(await first("Cost by attribute").textContent(), /debug\.dump$/);
      await page.getByText(/debug\.dump.*do: drop/).waitFor();

      const choose = async (field) => {
        await page.getByRole("combobox", { name: "By", exact: true }).fill(field);
        await page.getByRole("button", { name: "Show" }).click();
      };
      await choose("no such field");
      await page.locator("#cost-by-field .error").waitFor();
      await choose("name");
      await page.reload();
      assert.equal(await first(/^Cost by (span:)?name$/).textContent(), "dump");
    },
    { expected: /status of 400/ },
  ));
