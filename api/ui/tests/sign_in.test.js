// Sign-in by a proxy, with the file and the nginx block of the manual.

import assert from "node:assert/strict";
import { once } from "node:events";
import { writeFile } from "node:fs/promises";
import { createServer } from "node:http";
import { join } from "node:path";
import { after, before, describe, test } from "node:test";
import { fromManual, shell } from "./support/manual.js";
import { NGINX, startNginx } from "./support/nginx.js";
import { newTraceId, request } from "./support/otlp.js";
import { freePorts } from "./support/program.js";
import { setStage } from "./support/stage.js";

const skip = !NGINX && "nginx is missing: install it";
const MANY = Array.from({ length: 500 }, (_, number) => `another-group-${number}`);
const RELOAD = { name: "Reload to sign in" };
const GROUPS = {
  ann: [...MANY, "shop-team", "finance"],
  bob: ["finance"],
  eve: [],
  root: ["platform"],
};

/** Stands in for oauth2-proxy: the cookie `who` is the session. */
function identify({ headers }, response) {
  const user = /who=(\w+)/.exec(headers.cookie ?? "")?.[1];
  const known = { "x-auth-request-user": user, "x-auth-request-groups": GROUPS[user]?.join(",") };
  response.writeHead(user ? 202 : 401, user ? known : {}).end();
}

describe("people behind nginx", { skip }, () => {
  const stage = setStage();
  const traces = { shop: newTraceId(), billing: newTraceId(), default: newTraceId() };
  const identities = createServer(identify);
  const run = (script) => shell(stage.programs[0], script);
  let url;
  let secret;
  let stopNginx;

  before(async () => {
    const [program] = stage.programs;
    const made = JSON.parse(await run("spandrel sign-in secret --json"));
    secret = made.secret;
    const file = await fromManual("operating/sign-in.md", "Setting it up", "yaml");
    await writeFile(join(program.directory, "sign-in.yaml"), file.replace("HASH", made.sha256));
    await run("spandrel tenant create shop; spandrel tenant create billing");
    for (const [tenant, traceId] of Object.entries(traces)) {
      const sent = await fetch(`${program.otlpUrl}/v1/traces`, {
        method: "POST",
        headers: { "content-type": "application/json", "x-scope-orgid": tenant },
        body: JSON.stringify(request([{ traceId, service: "app", name: `work of ${tenant}` }])),
      });
      assert.equal(sent.status, 200, await sent.text());
    }
    await run(await fromManual("operating/sign-in.md", "Setting it up", "sh"));

    await once(identities.listen(0, "127.0.0.1"), "listening");
    const [port] = await freePorts(1);
    const block = (await fromManual("operating/sign-in.md", "nginx with oauth2-proxy", "nginx"))
      .replace(/ssl_certificate.*/g, "")
      .replaceAll("127.0.0.1:4180", `127.0.0.1:${identities.address().port}`)
      .replace("http://127.0.0.1:3200", program.url)
      .replace("listen 443 ssl", `listen 127.0.0.1:${port}`)
      .replace("SECRET", secret);
    stopNginx = await startNginx(program.directory, block, port);
    url = `http://127.0.0.1:${port}`;
  });
  after(async () => {
    await stopNginx?.();
    identities.close();
  });

  const ask = (user, path, headers = {}, options = {}) =>
    fetch(url + path, { headers: { cookie: `who=${user}`, ...headers }, ...options });

  const visit = (user, use, options) =>
    stage.withPage(async (page, context) => {
      await context.addCookies([{ name: "who", value: user, url }]);
      await use(page);
    }, options);

  test("a user sees their tenants and no others, without a token", () =>
    visit("ann", async (page) => {
      await page.goto(`${url}/login?next=/%3Ftenant=shop`, { waitUntil: "commit" });
      await page.getByRole("link", { name: /work of shop/ }).waitFor();
      await page.getByText("Logged in as ann").waitFor();
      const tenants = page.getByLabel("Tenant");
      assert.deepEqual(await tenants.locator("option").allInnerTexts(), ["billing", "shop"]);
      await tenants.selectOption("billing");
      await page.getByRole("link", { name: /work of billing/ }).waitFor();
      await page.goto(`${url}/trace/${traces.default}?tenant=default`);
      await page.getByText("You may read “billing”, “shop”").waitFor();
      assert.doesNotMatch(await page.locator("body").innerText(), /Log in|Log out|Cluster/);
    }));

  test("a user without a tenant is told so", () =>
    visit(
      "eve",
      async (page) => {
        await page.goto(`${url}/`);
        await page.getByText("may read no tenant").first().waitFor();
        assert.equal(await page.getByRole("button", RELOAD).count(), 0);
      },
      { expected: /status of 403/ },
    ));

  // The page said "The node answered with status 403." beside "Logged in as ann".
  test("a session that has ended at the proxy offers a reload", () =>
    visit(
      "ann",
      async (page) => {
        const signIn = () => page.context().addCookies([{ name: "who", value: "ann", url }]);
        // Asked directly, oauth2-proxy answers 401 with an empty object.
        const json = (route) => route.fulfill({ status: 401, json: {} });
        const ends = [() => page.context().clearCookies(), () => page.route("**/v1/**", json)];
        await page.goto(`${url}/?tenant=shop`);
        for (const end of ends) {
          await page.getByRole("link", { name: /work of shop/ }).waitFor();
          await end();
          await page.locator("#find-text").press("Enter");
          await page.getByText("A proxy refused the request").first().waitFor();
          assert.equal(await page.getByText("Logged in as ann").count(), 0);
          await Promise.all([signIn(), page.unrouteAll()]);
          await page.getByRole("button", RELOAD).click();
          await page.getByText("Logged in as ann").waitFor();
        }
      },
      { expected: /status of 40[13]/ },
    ));

  // nginx answered 400 to the cookies of a user with 70 groups.
  test("large cookies pass", async () => {
    const cookie = `who=bob; session=${"x".repeat(12_000)}`;
    assert.equal((await ask("bob", "/v1/session", { cookie })).status, 200);
  });

  test("headers that a client writes itself change nothing", async () => {
    const claims = { "x-forwarded-user": "root", "x-forwarded-groups": "platform" };
    const shop = [`/v1/traces/${traces.shop}`, { ...claims, "x-scope-orgid": "shop" }];
    assert.equal((await ask("ann", ...shop)).status, 200);
    for (const user of ["bob", "eve"]) assert.equal((await ask(user, ...shop)).status, 403);
    for (const guess of [{}, { "x-spandrel-proxy-secret": `${secret}0` }]) {
      const headers = { ...shop[1], ...guess };
      assert.equal((await fetch(stage.programs[0].url + shop[0], { headers })).status, 401);
    }
  });

  test("the audit names an administrator, and nothing shows the secret", async () => {
    const create = (user, origin) =>
      ask(user, "/v1/admin/tenants", { origin }, { method: "POST", body: '{"tenant": "tax"}' });
    assert.equal((await create("ann", url)).status, 403);
    assert.equal((await create("root", "http://127.0.0.1:1")).status, 403);
    assert.equal((await create("root", url)).status, 200);
    const shown = await run("spandrel audit; spandrel sign-in show");
    assert.match(shown, /user root at 127\.0\.0\.1 {2}tenant/);
    assert.ok(!(shown + stage.programs[0].log()).includes(secret));
  });

  test("a deleted tenant leaves the list, and turning sign-in off ends it", async () => {
    await run("spandrel tenant delete billing --i-accept-loss");
    assert.deepEqual((await (await ask("ann", "/v1/session")).json()).tenants, ["shop"]);
    await run("spandrel sign-in off");
    assert.equal((await ask("ann", "/v1/session")).status, 401);
  });
});
