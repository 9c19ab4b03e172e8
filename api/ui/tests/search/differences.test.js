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
