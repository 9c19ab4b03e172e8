// Two teams behind nginx under /traces/, set up by the manual. Pages used to load nothing under a path, named neither
// tenant nor token, and told a colleague of another team that the spans of a linked trace never came.

import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { violations } from "./support/accessibility.js";
import { DESKTOP, PHONE } from "./support/browser.js";
import { NGINX, startNginx } from "./support/nginx.js";
import { newTraceId, request } from "./support/otlp.js";
import { freePorts } from "./support/program.js";
import { editor, manage, openTrace, traces } from "./support/search_page.js";
import { setStage } from "./support/stage.js";
import { checkout, paidCheckout } from "./support/traces.js";
import { setUpTwoTeams } from "./support/two_teams.js";
import { waitFor } from "./support/wait.js";

const skip = !NGINX && "nginx is missing: install it";

describe("two teams behind nginx", { skip }, () => {
  const stage = setStage();
  const [order, other] = [checkout(), paidCheckout()];
  const invoice = { traceId: newTraceId(), service: "eu/invoices", name: "print", error: "jam" };
  let proxy;

  before(async () => {
    proxy = await setUpTwoTeams(stage.programs[0]);
    const { shop, billing } = proxy.tokens;
    const faulty = { name: "faulty", spanId: "0".repeat(16) };
    for (const [{ ingest: token }, spans] of [
      [shop, [...order.spans, ...other.spans, faulty]],
      [billing, [invoice]],
    ]) {
      const sent = await proxy.ask("POST", "/v1/traces", { token, body: request(spans) });
      assert.equal(sent.status, 200, sent.text);
    }
  });
  after(() => proxy?.stop());

  async function logIn(page, token) {
    await page.getByLabel("Token").fill(token);
    await page.getByRole("button", { name: "Log in" }).click();
    await page.getByRole("button", { name: "Log out" }).waitFor();
  }

  /** Opens an address and logs in. Fails if a request leaves the path, or is refused with anything but 401. */
  function visit(address, token, use) {
    const options = {
      expected: /status of 401/,
      ignoreHTTPSErrors: true,
      permissions: ["clipboard-read", "clipboard-write"],
    };
    return stage.withPage(async (page, context) => {
      const requested = [];
      context.on("request", (sent) => requested.push(sent.url()));
      await page.goto(address, { waitUntil: "commit" });
      await logIn(page, token);
      const result = await use(page, context);
      const outside = requested.filter((url) => url !== address && !url.includes(`${proxy.url}/`));
      assert.deepEqual(outside, []);
      return result;
    }, options);
  }

  async function copiedLink(page) {
    await page.getByRole("button", { name: "Copy link" }).click();
    await page.getByText("The link is copied").waitFor();
    return page.evaluate(() => navigator.clipboard.readText());
  }

  /** Checks the top of a team's page and its links, once `content` is there. */
  async function assertOfShop(page, content) {
    await content.first().waitFor();
    const top = await page.getByRole("banner").innerText();
    assert.match(top, /Tenant shop\s+Logged in as \S/);
    assert.doesNotMatch(await page.locator("body").innerText(), /Cluster|billing|policy in force/);
    const links = await page.getByRole("link").evaluateAll((all) => all.map((link) => link.href));
    const isOwn = (link) => link.startsWith(`${proxy.url}/`) && link.includes("tenant=shop");
    assert.deepEqual(
      links.filter((link) => !isOwn(link)),
      [],
    );
  }

  async function assertFitsPhone(page) {
    await page.setViewportSize(PHONE);
    assert.deepEqual(await violations(page), []);
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), PHONE.width);
    await page.setViewportSize(DESKTOP);
  }

  test("without a token nothing can be read or changed", async () => {
    const trace = `/v1/traces/${order.traceId}`;
    const reads = ["/v1/traces/search", trace, `/api/v2/traces/${order.traceId}`, "/v1/services"];
    reads.push("/v1/session", "/v1/tenant?tenant=shop", "/v1/cluster", "/v1/status", "/metrics");
    reads.push("/v1/admin/policy", "/v1/admin/tokens", "/v1/admin/rules");
    const answers = [
      ...reads.map((path) => ["GET", path]),
      ["POST", "/v1/traces", request([invoice])],
      ["POST", `${trace}/promote`],
      ["POST", "/v1/admin/access", { mode: "open" }],
      ["POST", "/v1/admin/tokens", { name: "mine", role: "admin" }],
    ];
    for (const [method, path, body] of answers) {
      const { status } = await proxy.ask(method, path, { body });
      assert.ok([401, 403].includes(status), `${method} ${path}: ${status}`);
    }
    const demo = `demo --spans 10 --endpoint ${proxy.origin}`;
    for (const line of ["query search", "tenant show shop", "access set open", demo]) {
      await assert.rejects(proxy.command(line), ({ stderr }) => /token/.test(stderr), line);
    }
  });

  test("a team goes through all its pages, and logs out", () =>
    visit(proxy.url, proxy.tokens.shop.read, async (page, context) => {
      const follow = (name) => page.getByRole("link", { name }).first().click();
      const [cookie] = await context.cookies();
      assert.deepEqual([cookie.path, cookie.secure], ["/traces", true]);
      await assertOfShop(page, page.getByRole("link", { name: /POST \/checkout/ }));
      assert.ok((await copiedLink(page)).startsWith(`${proxy.url}/?`));
      await openTrace(traces(page));
      await assertOfShop(page, page.getByRole("heading", { name: "Resource" }));
      const download = page.waitForEvent("download");
      await page.getByRole("button", { name: "JSON" }).click();
      await download;
      await follow("Compare");
      await assertOfShop(page, page.getByRole("treegrid"));
      await waitFor("the counts", async () => {
        const token = proxy.tokens.shop.read;
        return (await proxy.ask("GET", "/v1/services/statistics", { token })).text.includes(
          "calls",
        );
      });
      await follow("Services");
      await assertOfShop(page, page.getByRole("rowheader"));
      await page.getByRole("rowheader").getByRole("link").first().click();
      await assertOfShop(page, page.getByRole("table", { name: "Operations" }));
      await follow("On the map");
      await assertOfShop(page, page.getByRole("link", { name: "Whole map" }));
      await manage(page, "Sampling");
      await assertOfShop(page, page.getByText(/^In the last hour/));
      await manage(page, "Limits");
      await assertOfShop(page, page.getByRole("row", { name: /^spans_per_second 20,000/ }));
      await page.getByText("1 span rejected: invalid_span_id").waitFor();
      await editor(page).fill("{ status = error } | rate()");
      await page.keyboard.press("Enter");
      await page.getByText("Exemplars").click();
      await assertOfShop(page, page.getByRole("region", { name: "Series" }).getByRole("link"));
      await editor(page).fill(order.traceId);
      await page.keyboard.press("Enter");
      await assertOfShop(page, page.getByRole("heading", { name: "Resource" }));
      await page.goto(`${proxy.url}/cluster`);
      await page.getByRole("heading", { name: "for those who read all tenants" }).waitFor();

      await page.getByRole("button", { name: "Log out" }).click();
      await page.getByText("Logged out.").waitFor();
      assert.deepEqual(await context.cookies(), []);
    }));

  test("a colleague of another team is told whose link it is", async () => {
    const { shop, billing } = proxy.tokens;
    const trace = `${proxy.url}/trace/${order.traceId}`;
    const link = await visit(trace, shop.read, copiedLink);
    assert.match(link, /[?&]tenant=shop/);
    await visit(link, billing.read, async (page) => {
      await page.getByRole("heading", { name: "This link is for tenant “shop”" }).waitFor();
      await page.getByText("belongs to tenant “billing”").waitFor();
      await assertFitsPhone(page);
      await page.getByRole("link", { name: "Log in with another token" }).click();
      await logIn(page, shop.read);
      await page.getByRole("heading", { name: "Resource" }).waitFor();
    });
  });

  test("a token for all tenants starts at one with traces, and switches between them", () =>
    visit(`${proxy.url}/`, proxy.tokens.all, async (page) => {
      await page.getByText("Logged in as operators").waitFor();
      await page.waitForURL(/tenant=billing/);
      await page.goto(`${proxy.url}/?tenant=shop`);
      await page.getByLabel("Tenant").selectOption("billing");
      await page
        .getByRole("link", { name: /eu\/invoices/ })
        .first()
        .waitFor();
      await manage(page, "Limits");
      await page.getByRole("row", { name: /^spans_per_second 5,000/ }).waitFor();
      await page.getByText("No span was refused").waitFor();
      await assertFitsPhone(page);
      await manage(page, "Cluster");
      await page.getByRole("heading", { name: "The node is up" }).waitFor();
      await page.goto(`${proxy.url}/?tenant=shpo`);
      await page.getByRole("heading", { name: "There is no tenant “shpo”" }).waitFor();
    }));

  // The page chose a tenant with traces, and then the header made all its requests fail.
  test("a tenant in the header is not left for one with traces", async () => {
    const headers = { "x-spandrel-token": proxy.tokens.all, "x-scope-orgid": "default" };
    const known = await (await fetch(`${stage.programs[0].url}/v1/session`, { headers })).json();
    assert.deepEqual([known.tenant, known.tenantWithTraces], ["default", null]);
  });

  test("a proxy need not name its path, and the login leads nowhere else", async (t) => {
    const [{ url, directory }] = stage.programs;
    const [port] = await freePorts(1);
    const plain = `server { listen 127.0.0.1:${port}; location /a/b/ { proxy_pass ${url}/; } }`;
    t.after(await startNginx(directory, plain, port));
    const root = `http://127.0.0.1:${port}/a/b`;
    const use = async (page, context) => {
      await page.goto(`${root}/trace/${order.traceId}`, { waitUntil: "commit" });
      await logIn(page, proxy.tokens.shop.read);
      await page.getByRole("heading", { name: "Resource" }).waitFor();
      assert.equal((await context.cookies())[0].path, "/a/b");
      for (const next of ["/../elsewhere", `${url}/cluster`]) {
        await page.goto(`${root}/login?next=${encodeURIComponent(next)}`);
        await logIn(page, proxy.tokens.shop.read);
        await page.waitForURL(`${root}/?tenant=shop`);
      }
    };
    await stage.withPage(use, { expected: /status of 401/ });
  });

  test("commands and exporters work through the proxy", async () => {
    const { shop, billing, admin } = proxy.tokens;
    assert.match(await proxy.command("tenant show", shop.read), /^tenant shop.*20,000/s);
    assert.match(await proxy.command("tenant losses shop", shop.read), /invalid_span_id/);
    for (const line of ["tenant show billing", "tenant losses billing"]) {
      await assert.rejects(proxy.command(line, shop.read), /belongs to tenant `shop`/);
    }
    assert.match(await proxy.command("access show", admin), /always/);
    const path = "/v1/services/eu%2Finvoices/operations";
    assert.match((await proxy.ask("GET", path, { token: billing.read })).text, /print/);
    assert.match(await proxy.command(`query trace ${invoice.traceId}`, billing.read), /print/);
    const demo = `demo --spans 10 --beside-real-spans --endpoint ${proxy.origin}`;
    await proxy.command(demo, billing.ingest);
    assert.match(await proxy.command("query search", billing.read), /api-gateway/);
  });

  test("a sampler without a token keeps all traces until its service is listed", async () => {
    await proxy.command("sampling set --tenant shop --probability 0.25", proxy.tokens.admin);
    assert.equal(await proxy.askAsSampler("cart"), 1);
    await proxy.command("sampling allow --tenant shop --service cart", proxy.tokens.admin);
    assert.equal(await proxy.askAsSampler("cart"), 0.25);
  });
});
