import assert from "node:assert/strict";
import { test } from "node:test";
import { queryLike, traces } from "../support/search_page.js";
import { setStage } from "../support/stage.js";
import { checkout, paidCheckout } from "../support/traces.js";

const FAILED = 10;
const PAID = 40;
const NEW_VERSION = "2.4.1";

const failed = Array.from({ length: FAILED }, () => checkout({ version: NEW_VERSION }));
const paid = Array.from({ length: PAID }, () => paidCheckout());
const stage = setStage({ spans: [...failed, ...paid].flatMap((trace) => trace.spans) });

test("what failed traces have in common is one click away", () =>
  stage.withPage(async (page) => {
    await page.goto("/");
    await page
      .getByRole("heading", { name: `${FAILED} failed of ${FAILED + PAID} traces` })
      .waitFor();
    const cause = page.getByRole("button", { name: `service.version = ${NEW_VERSION}` });
    const row = page.getByRole("row").filter({ has: cause });
    assert.match(await row.textContent(), /100 %.*0 %/);

    await cause.click();
    await page.waitForURL(/service\.version/);
    await page.getByRole("heading", { name: `${FAILED} failed of ${FAILED} traces` }).waitFor();
    assert.equal(await traces(page).count(), FAILED);
    await queryLike(page, /service\.version = "?2\.4\.1/);
  }));

test("estimates read as such, and a few traces give none", () =>
  stage.withPage(async (page) => {
    const estimate = { traces: 9180, failed: 9157, isEstimate: true, effectiveTraces: 30 };
    await page.route(/traces\/(distribution|differences)/, async (route) => {
      const json = await (await route.fetch()).json();
      await route.fulfill({ json: { ...json, ...estimate, failuresAreExact: false } });
    });
    await page.goto("/");
    await page.getByRole("heading", { name: "about 9,200 failed of about 9,200 traces" }).waitFor();
    await page.getByRole("img", { name: "about 9,200 failed" }).waitFor();
    await page.getByText("estimated from").waitFor();
    estimate.effectiveTraces = 29;
    await page.reload();
    await page.getByText("Too few traces were sampled to estimate their number").waitFor();
    await page.getByRole("list", { name: "Failures" }).waitFor();
    assert.doesNotMatch(await page.locator("#overview").ariaSnapshot(), /about|≈|9,\d{3}/);
  }));

test("the advice names no selection that is already chosen", () =>
  stage.withPage(async (page) => {
    await stage.send([
      { service: "cron", name: "sweep", error: "no disk", startMs: Date.now() - 5000 },
    ]);
    await page.goto("/?service=cron");
    await page.getByText("drag over the chart, or choose “Slow”.").waitFor();
    await page.getByRole("button", { name: "All", exact: true }).click();
    await page.getByText("or choose “Failed” or “Slow”.").waitFor();
  }));
