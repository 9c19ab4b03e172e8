// The editor of the policy: trying a draft, and applying it with an admin token.

import assert from "node:assert/strict";
import { test } from "node:test";
import { violations } from "./support/accessibility.js";
import { DESKTOP, PHONE } from "./support/browser.js";
import { newTraceId } from "./support/otlp.js";
import { manage } from "./support/search_page.js";
import { setStage } from "./support/stage.js";
import { waitFor } from "./support/wait.js";

const HEAD = "decision: {idle: 100ms, max_age: 1s}\npolicies:\n";
const ERRORS = "- {name: errors, type: status_code, status_codes: [ERROR]}\n";
const PAY = "- {name: pay, type: service, values: [pay]}\n";
const GOLD = "- {name: gold, type: string_attribute, key: customer.tier, values: [gold]}\n";
const NO_PROBES =
  "- {name: probes, type: drop, drop_sub_policy: [{type: string_attribute, key: http.route, values: [/health]}]}\n";
const FIRST = HEAD + ERRORS + PAY;
const CARELESS = HEAD + ERRORS + NO_PROBES + GOLD;
const BETTER = HEAD + ERRORS + PAY + GOLD;

const traces = (count, span) =>
  Array.from({ length: count }, () => ({ traceId: newTraceId(), ...span }));
const probes = traces(2, {
  name: "GET /health",
  error: "the disk is full",
  attributes: { "http.route": "/health" },
});
const spans = [
  ...probes,
  ...traces(3, { name: "GET /cart", error: "timeout" }),
  ...traces(1, { name: "POST /refund", service: "pay" }),
  ...traces(4, { name: "GET /", attributes: { "customer.tier": "gold" } }),
  ...traces(10, { name: "GET /" }),
];
const stage = setStage({ policy: FIRST, spans });

async function call(path, body, token) {
  const response = await fetch(`${stage.programs[0].url}/v1/${path}`, {
    method: body ? "POST" : "GET",
    headers: { "Content-Type": "application/json", ...(token && { "X-Spandrel-Token": token }) },
    body: body && JSON.stringify(body),
  });
  assert.ok(response.ok, `${path}: ${response.status}`);
  return response.json();
}

let prepared;
/** Waits until all traces are decided, and then lets the node ask everyone for a token. */
function tokens() {
  const prepare = async () => {
    const compared = async () => (await call("sampling/try", { yaml: FIRST })).traces;
    await waitFor("the decisions", async () => (await compared()) === spans.length);
    const admin = await call("admin/tokens", { name: "admins", role: "admin" });
    const reader = await call("admin/tokens", { name: "readers", role: "read", tenant: "*" });
    await call("admin/access", { mode: "always" });
    return { admin: admin.token, reader: reader.token };
  };
  prepared ??= prepare();
  return prepared;
}

const inForce = async () => call("admin/policy", undefined, (await tokens()).admin);
const editor = (page) => page.getByLabel("Policy file");
const press = (page, name) => page.getByRole("button", { name, exact: true }).click();

/** Runs `use` on the page of the policies, logged in as `admin` or `reader`. */
async function as(role, use, expected) {
  const token = (await tokens())[role];
  const visit = async (page, context) => {
    const login = await context.request.post("/login", { data: { token } });
    assert.ok(login.ok());
    await page.goto("/policies");
    await editor(page).waitFor();
    await use(page, token, context);
  };
  await stage.withPage(visit, { expected });
}

async function tryText(page, text) {
  await editor(page).fill(text);
  await press(page, "Try");
}

async function applyWith(page, token) {
  if (!(await page.getByRole("dialog").isVisible())) await press(page, "Apply…");
  await page.getByLabel("Admin token").fill(token);
  await press(page, "Apply");
}

function cells(page, table, name) {
  const rows = page.getByRole("table", { name: table }).getByRole("row");
  const row = rows.filter({ has: page.getByRole("rowheader", { name }) });
  return row.getByRole("cell").allTextContents();
}

/** Everything that the browser holds for the page, as one text. */
async function held(page, context) {
  const inPage = await page.evaluate(async () => [
    { ...sessionStorage },
    await indexedDB.databases(),
    history.state,
    location.href,
    document.documentElement.outerHTML,
    [...document.querySelectorAll("input")].map((input) => input.value),
  ]);
  return JSON.stringify([inPage, await context.storageState()]);
}

test("a reader can try a draft, but not apply it", () =>
  as(
    "reader",
    async (page, token) => {
      const before = await inForce();
      await tryText(page, CARELESS);
      await page.getByText("2 failed traces would be lost").waitFor();
      for (const [viewport, colorScheme] of [
        [PHONE, "dark"],
        [DESKTOP, "light"],
      ]) {
        await page.setViewportSize(viewport);
        await page.emulateMedia({ colorScheme });
        assert.deepEqual(await violations(page), []);
        assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));
      }
      await applyWith(page, `“${token}”`);
      await page.getByRole("dialog").getByText("without quotes").waitFor();
      await applyWith(page, token);
      await page.getByRole("dialog").getByRole("alert").getByText(/admin/).waitFor();
      assert.deepEqual(await inForce(), before);
    },
    /status of 403/,
  ));

test("an administrator sees the failed traces that a draft loses, opens one, and applies a better file", () =>
  as("admin", async (page, token, context) => {
    const { version } = await inForce();
    assert.equal(await editor(page).inputValue(), FIRST);
    await tryText(page, CARELESS);
    const lost = page.getByRole("group", { name: "Lost failed traces" });
    await lost.getByText("2 failed traces would be lost").waitFor();
    const ids = await lost.getByRole("link").evaluateAll((all) => all.map((link) => link.title));
    assert.deepEqual(ids.sort(), probes.map(({ traceId }) => traceId).sort());
    assert.deepEqual(await cells(page, "Lost operations", "pay POST /refund"), ["1", "search"]);
    assert.deepEqual(await cells(page, "Current and tried", "Kept traces"), ["6", "7", "+1"]);
    await page.getByText(/^Daily figures extrapolate/).waitFor();

    await lost.getByRole("link").first().click();
    await page.getByText("the disk is full").first().waitFor();
    await manage(page, "Sampling");
    await lost.waitFor();
    assert.equal(await editor(page).inputValue(), CARELESS);
    const stale = page.getByText("This result is stale");
    assert.ok(await stale.isHidden());

    await editor(page).fill(BETTER);
    await stale.waitFor();
    await press(page, "Try");
    await page.getByText("No failed trace would be lost").waitFor();
    assert.ok(await stale.isHidden());

    const carriers = [];
    page.on("request", (request) => {
      const sent = JSON.stringify([request.url(), request.headers(), request.postData()]);
      if (sent.includes(token))
        carriers.push([request.url(), request.headers()["x-spandrel-token"]]);
    });
    await applyWith(page, token);
    await page.getByText(`The file is in force as version ${version + 1}.`).waitFor();
    assert.deepEqual(await inForce(), { version: version + 1, yaml: BETTER });
    assert.deepEqual(carriers, [[`${stage.programs[0].url}/v1/admin/policy`, token]]);
    assert.ok(!(await held(page, context)).includes(token));

    // The cookie of this login does not do in place of the token.
    const byCookie = await context.request.post("/v1/admin/policy", { data: { yaml: FIRST } });
    assert.equal(byCookie.status(), 401);
  }));

test("an error of the file is shown at its line", () =>
  as(
    "reader",
    async (page) => {
      const faulty = "- {name: 😀, type: nonsense}";
      await tryText(page, `${HEAD}${faulty}\n${ERRORS}`);
      await page.getByText(/line 3, column \d+: .*nonsense/i).waitFor();
      assert.equal(await page.locator("#lines mark").textContent(), "3\n");
      assert.equal(await page.locator("#fault pre").textContent(), faulty);
      const rest = await editor(page).evaluate((input) => input.value.slice(input.selectionStart));
      assert.match(rest, /^nonsense/);
    },
    /status of 400/,
  ));

test("a draft does not undo a newer version unasked, and refusals and warnings are shown", () =>
  as(
    "admin",
    async (page, token) => {
      const draft = `${HEAD}${ERRORS}- {name: vip, type: tier, values: [platinum]}\n`;
      await editor(page).fill(draft);
      const newer = await call("admin/policy", { yaml: `${FIRST}# by a colleague\n` }, token);
      await applyWith(page, token);
      await page.getByText(`Version ${newer.version} was applied after you began`).waitFor();
      await page.getByText("# by a colleague").waitFor();
      assert.equal((await inForce()).version, newer.version);
      await press(page, "Let my draft replace this version");

      const error = { code: "settings", message: "no leader is known" };
      const refuse = (route) => route.fulfill({ status: 503, json: { error } });
      await page.route("**/v1/admin/policy", refuse, { times: 1 });
      await applyWith(page, token);
      await page.getByText("No leader is known.").waitFor();

      await applyWith(page, token);
      await page.getByText(/^Warning: .*platinum/).waitFor();
      assert.equal((await inForce()).yaml, draft);
    },
    /status of (400|503)/,
  ));

/** Runs in the page. A real replay of so few traces ends at once, so the test writes the response piece by piece. */
function slowDownReplays() {
  const real = fetch;
  globalThis.fetch = async (path, options) => {
    if (!path.includes("/v1/sampling/try")) return real(path, options);
    const start = (stream) => {
      const write = (text) => stream.enqueue(new TextEncoder().encode(text));
      options.signal.addEventListener("abort", () => stream.error(options.signal.reason));
      globalThis.replay = { write, end: () => stream.close() };
      write('{"progress":0.25}\n{"progr');
    };
    return new Response(new ReadableStream({ start }));
  };
}

test("a replay shows its progress, can be stopped, and gives no result if it breaks off", () =>
  as("reader", async (page) => {
    await page.evaluate(slowDownReplays);
    const write = (text) => page.evaluate((piece) => globalThis.replay.write(piece), text);
    const begin = async () => {
      await press(page, "Try");
      await page.locator('progress[value="0.25"]').waitFor();
    };
    await begin();
    await write('ess":0.5}\n');
    await page.locator('progress[value="0.5"]').waitFor();
    await press(page, "Stop");
    await page.getByText("The replay is stopped.").waitFor();

    await begin();
    await page.evaluate(() => globalThis.replay.end());
    await page.getByText("The connection ended before the result came").waitFor();
    await begin();
    await write('ess":1}\n{"error":{"code":"pressure","message":"memory is short"}}\n');
    await page.getByText("Memory is short.").waitFor();
    assert.ok(await page.getByRole("heading", { name: "The effect of the draft" }).isHidden());
  }));
