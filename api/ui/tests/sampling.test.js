import assert from "node:assert/strict";
import { test } from "node:test";
import { setStage } from "./support/stage.js";
import { checkout, paidCheckout } from "./support/traces.js";

const ERRORS_ONLY = `
decision: { idle: 2s, max_age: 10s }
policies:
  - { name: errors, type: status_code, status_codes: [ERROR] }
`;

const stage = setStage({ policy: ERRORS_ONLY });

test("a dropped trace can be kept, and the page of the policies counts it", () =>
  stage.withPage(async (page) => {
    const [failed, paid, other] = [checkout(), paidCheckout(), paidCheckout()];
    await stage.send([...failed.spans, ...paid.spans, ...other.spans]);
    await page.goto(`/trace/${paid.traceId}`);
    await page.getByText(/^Still open/).waitFor();
    // The page refreshes by itself.
    await page.getByText("Dropped: no policy kept it").waitFor();

    await page.goto("/policies");
    const row = (name) =>
      page.getByRole("row").filter({ has: page.getByRole("rowheader", { name }) });
    const counts = async (name) =>
      (await row(name).getByRole("cell").allTextContents()).slice(0, 2);
    await row("kept by errors").waitFor();
    assert.deepEqual(await counts("kept by errors"), ["1", "12"]);
    assert.deepEqual(await counts("dropped"), ["2", "24"]);

    await page.goto(`/trace/${paid.traceId}`);
    await page.getByRole("button", { name: "Keep" }).click();
    await page.getByText("Kept because somebody asked for it").waitFor();
  }));
