// The editor of TraceQL, and the spans that a query finds.

import assert from "node:assert/strict";
import { test } from "node:test";
import { violations } from "../support/accessibility.js";
import { hostileTrace, MARKUP } from "../support/hostile_trace.js";
import { editor, listed, queryLike, traces, withQuery } from "../support/search_page.js";
import { setStage } from "../support/stage.js";
import { checkout, FAILED_SPAN, FAILURE, paidCheckout } from "../support/traces.js";

const ADDRESS = "https://shop.example/pay?cart=7";
const [failed, paid, hostile] = [checkout(), paidCheckout(), hostileTrace()];
paid.spans[1].attributes = { "url.full": ADDRESS, "shop.items": 12 };
failed.spans[1].attributes = { "shop.country": "CH", "shop.items": 3 };

const stage = setStage({ spans: [...failed.spans, ...paid.spans, ...hostile.spans.slice(0, 1)] });

test("an address with parameters is shown as TraceQL, and back and forward return to it", () =>
  stage.withPage(async (page) => {
    await page.goto("/?service=auth-service&tag=shop.country:CH&selected=all");
    const first = await queryLike(page, /resource\.service\.name = "auth-service".*shop\.country/);
    assert.deepEqual(await listed(page, 1), [failed.traceId]);

    await editor(page).fill("{span.shop.items>10}");
    await editor(page).press("Enter");
    assert.deepEqual(await listed(page, 1), [paid.traceId]);
    assert.equal(await editor(page).inputValue(), "{span.shop.items>10}");

    await page.goBack();
    await queryLike(page, /auth-service/);
    assert.equal(await editor(page).inputValue(), first);
    assert.deepEqual(await listed(page, 1), [failed.traceId]);
    await page.goForward();
    await queryLike(page, /items/);
    assert.deepEqual(await listed(page, 1), [paid.traceId]);
  }));

test("the box needs no TraceQL, and words after a query narrow it", () =>
  stage.withPage(async (page) => {
    await page.goto("/limits");
    await editor(page).fill("shop.items>=3");
    await editor(page).press("Enter");
    await page.getByRole("button", { name: "All", exact: true }).click();
    await listed(page, 2);

    await editor(page).fill(`${await editor(page).inputValue()} ${ADDRESS}`);
    await editor(page).press("Enter");
    await queryLike(page, /shop\.items >= 3.*cart=7|cart=7.*shop\.items >= 3/);
    assert.deepEqual(await listed(page, 1), [paid.traceId]);

    await page.getByRole("button", { name: "Clear" }).click();
    await listed(page, 3);
    await editor(page).fill("shop.items<5");
    await editor(page).press("Enter");
    await queryLike(page, /shop\.items < 5/);
    assert.deepEqual(await listed(page, 1), [failed.traceId]);
  }));

test("keys and values are completed from the keyboard", () =>
  stage.withPage(async (page) => {
    const pick = async (name) => {
      const option = page.getByRole("option", { name });
      await option.waitFor();
      await page.keyboard.press("ArrowDown");
      await option.and(page.locator('[aria-selected="true"]')).waitFor();
      const active = await editor(page).getAttribute("aria-activedescendant");
      assert.equal(active, await option.getAttribute("id"));
    };
    await page.goto("/");
    await traces(page).first().waitFor();
    await page.keyboard.press("e");
    await page.keyboard.insertText("{ span.shop.cou");
    await pick("shop.country");
    assert.deepEqual(await violations(page), []);
    await page.keyboard.press("Tab");
    await page.keyboard.insertText(" = ");
    await pick("CH");
    await page.keyboard.press("Enter");
    await page.keyboard.insertText(" }");
    await page.keyboard.press("Enter");
    await queryLike(page, /^\{ span\.shop\.country = "CH" \}$/);
    assert.deepEqual(await listed(page, 1), [failed.traceId]);
  }));

test("a late completion of an earlier text is ignored", () =>
  stage.withPage(async (page) => {
    await page.goto("/");
    const held = new Promise((resolve) => page.route(/complete\?q=%7B\+dura/, resolve));
    await editor(page).fill("{ dura");
    const late = await held;
    const response = await late.fetch();
    await editor(page).fill("{ statusM");
    await page.getByRole("option", { name: /^statusMessage/ }).waitFor();
    await late.fulfill({ response });
    await page.getByRole("option", { name: /^statusMessage/ }).click();
    assert.match(await editor(page).inputValue(), /^\{ statusMessage/);
  }));

test("an error is marked at its place, also behind an emoji", () =>
  stage.withPage(
    async (page) => {
      await page.goto("/");
      await traces(page).first().waitFor();
      await editor(page).fill('{ name = "🛒é" && servce = "a" }');
      const mark = page.locator("#mirror mark");
      assert.equal(await mark.textContent(), "servce");

      await editor(page).press("Enter");
      await traces(page).first().waitFor({ state: "detached" });
      assert.equal(await mark.textContent(), "servce");
      assert.equal(await editor(page).getAttribute("aria-invalid"), "true");
      assert.match(await page.locator("#q-error").textContent(), /servce/);
    },
    { expected: /status of 400/ },
  ));

test("matching spans show their groups and fields, and open the trace there", () =>
  stage.withPage(async (page) => {
    const q =
      "{ status = error && duration > 500ms } | by(kind) | count() > 0 | select(statusMessage)";
    await page.goto(withQuery(q));
    assert.deepEqual(await listed(page, 1), [failed.traceId]);
    const list = page.getByRole("region", { name: "Traces" });
    assert.match(await list.innerText(), /kind\)? server\s+count\(\) 3/);
    await list.getByText(`statusMessage ${FAILURE}`).click();
    await page.getByRole("row", { selected: true }).getByText(FAILED_SPAN).waitFor();

    await page.goto(withQuery('{ name =~ "<img.*" } | by(name) | select(span.url.full)'));
    await list.getByRole("cell", { name: `span.url.full ${MARKUP}` }).waitFor();
    assert.equal(await page.locator("main :is(img, script)").count(), 0);
  }));

test("the query of a hint is one click away", () =>
  stage.withPage(async (page) => {
    await page.goto("/?tag=shop.country:CH&status=error");
    await page.getByRole("button", { name: /^Run \{/ }).click();
    assert.deepEqual(await listed(page, 1), [failed.traceId]);
  }));

test("the live view follows a query", () =>
  stage.withPage(async (page) => {
    const { traceId, spans } = paidCheckout();
    spans[2].name = "only live";
    await stage.send(spans);
    await page.goto(withQuery('{ kind = server } > { name = "only live" }', { live: "1" }));
    assert.deepEqual(await listed(page, 1), [traceId]);
    await page.getByRole("link", { name: "only live" }).waitFor();
  }));

test("each example of the empty editor runs", () =>
  stage.withPage(async (page) => {
    await page.goto("/");
    const examples = page.getByRole("listbox").getByRole("option");
    await editor(page).click();
    const count = await examples.count();
    assert.ok(count > 3);
    for (let at = 0; at < count; at += 1) {
      await editor(page).fill("");
      await examples.nth(at).click();
      await page.locator(":is(#results, #series):not(.waiting, [hidden])").waitFor();
    }
  }));
