// Recorded incidents of a help desk, each in a tenant of its own. The truth is what their driver has planted.

import assert from "node:assert/strict";
import { test } from "node:test";
import { violations } from "./support/accessibility.js";
import { DESKTOP, PHONE } from "./support/browser.js";
import { flush } from "./support/counts.js";
import { notes, replay } from "./support/incidents.js";
import { shell } from "./support/manual.js";
import { openTrace, traces } from "./support/search_page.js";
import { setStage } from "./support/stage.js";

const stage = setStage({
  policy: "decision: {idle: 100ms}\npolicies: [{name: all, type: always_sample}]",
});

const changes = (page) => page.getByRole("region", { name: "What changed" });
const link = (place, name) => place.getByRole("link", { name, exact: true }).first();
const rows = (page, name) => page.getByRole("table", { name }).locator("tbody tr");

/** Opens the first page during an incident, and checks that its first cause has all that was planted. */
function incident(name, title, use) {
  test(`${name}: ${title}`, async () => {
    const [[node], { planted }] = [stage.programs, notes[name]];
    await shell(node, `spandrel tenant create ${name}`);
    const { beganMs } = await replay(node, name, { tenant: name });
    await flush(node);
    await stage.withPage(async (page) => {
      await page.goto(`/?tenant=${name}`);
      await link(changes(page), "Details").waitFor();
      const [cause = ""] = await changes(page).locator(".cause").allTextContents();
      for (const word of Object.values(planted))
        assert.ok(cause.includes(word), `${word} in: ${await changes(page).innerText()}`);
      await use(page, { ...planted, cause, beganMs });
    });
  });
}

/** One click opens a trace whose selected span shows these texts. */
async function assertExampleShows(page, ...texts) {
  await link(changes(page), "Open a trace").click();
  for (const text of texts)
    await page.getByLabel("Selected span").getByText(text).first().waitFor();
}

incident(
  "deploy",
  "the version is named and marked, and its operation has a page",
  async (page, { service, version, operation, beganMs }) => {
    const times = new URL(await link(changes(page), "Details").evaluate(({ href }) => href))
      .searchParams;
    assert.ok(Math.abs(Date.parse(times.get("from")) - beganMs) < 90_000, times.get("from"));
    await page.getByText(`new: ${service} ${version}`).waitFor();
    // All requests have one root, and those to the language model are always the slowest.
    await traces(page).getByText("Inbox").first().waitFor();
    assert.doesNotMatch(await page.locator("#differences:has(p)").innerText(), /assistant/);
    await assertExampleShows(page, version);
    await link(page.getByLabel("Selected span"), operation).click();
    await page.getByText(`new: ${service} ${version}`).nth(2).waitFor();
    await page.getByRole("region", { name: "Where the time goes" }).getByText("cause").waitFor();
    assert.match(await rows(page, "Callers").innerText(), /gateway POST \/graphql/);
  },
);

incident(
  "slow_pod",
  "the pod is named, also behind “slow” and by grouping",
  async (page, { service, pod }) => {
    await assertExampleShows(page, pod);
    await page.goto("/services?tenant=slow_pod&last=12m");
    await link(page, `slow traces of ${service}`).click();
    await page.getByRole("button", { name: `k8s.pod.name = ${pod}` }).waitFor();
    await link(page, "Traces").click();
    await page.getByRole("button", { name: "Group by…" }).click();
    await page.getByRole("dialog").getByRole("button", { name: "k8s.pod.name" }).click();
    await page.getByRole("button", { name: "Mean" }).click();
    await link(rows(page, "Groups").filter({ hasText: service }).first(), pod).waitFor();
    assert.equal(await page.getByLabel("Time range").inputValue(), "12m");
  },
);

incident("retries", "the sentence says that calls are retried", async (page, { cause, status }) => {
  assert.match(cause, /retry/);
  assert.doesNotMatch(await page.getByRole("main").innerText(), /http send/);
  await assertExampleShows(page, String(status));
});

incident(
  "customer",
  "the customer and the exception are named",
  async (page, { customer, exception }) => {
    await traces(page)
      .getByText(/^(Inbox|SearchTickets|SuggestReply)$/)
      .first()
      .waitFor();
    for (const [viewport, colorScheme] of [
      [PHONE, "dark"],
      [DESKTOP, "light"],
    ]) {
      await page.setViewportSize(viewport);
      await page.emulateMedia({ colorScheme });
      assert.deepEqual(await violations(page), []);
    }
    const grouped = await link(changes(page), "Group by customer.id").getAttribute("href");
    await assertExampleShows(page);
    await page.getByText(new RegExp(`Failed first in .*${exception}`)).waitFor();
    assert.match(grouped, /from=.*&to=/);
    await page.goto(grouped);
    await page.getByRole("list", { name: "Failures" }).getByText(exception).waitFor();
    const failing = rows(page, "Groups").filter({ has: page.locator(".failing") });
    assert.equal(await failing.getByRole("rowheader").innerText(), customer);
  },
);

incident(
  "stopped",
  "the service is named, and keeps its row with its last trace",
  async (page, { service, beganMs }) => {
    await link(changes(page), "Its last traces").click();
    await page.waitForURL(new RegExp(`q=.*${service}`));
    const last = Date.parse(await traces(page).locator("time").first().getAttribute("datetime"));
    assert.ok(last < beganMs && last > beganMs - 60_000);
    await openTrace(traces(page));
    await page.getByRole("heading", { level: 1, name: service }).waitFor();
    const { pathname } = new URL(page.url());
    for (const range of ["15m", "2m"]) {
      await page.goto(`/services?tenant=stopped&last=${range}`);
      const silent = rows(page, "Services").filter({ hasText: new RegExp(`${service}.*silent`) });
      assert.equal(
        await silent.getByRole("link", { name: "span at" }).evaluate((it) => it.pathname),
        pathname,
      );
    }
  },
);

incident(
  "statement",
  "the statement is named, and marked in the table of calls",
  async (page, { statement }) => {
    await assertExampleShows(page, statement);
    await link(page, "Calls").click();
    assert.equal(
      await rows(page, "Database statements").filter({ hasText: "↑" }).locator("code").innerText(),
      statement,
    );
    assert.equal(await rows(page, "Language models").count(), 1);
  },
);

incident("quiet", "nothing is named, and nothing has moved", async (page, { cause }) => {
  assert.equal(cause, "");
  await changes(page).getByRole("heading", { name: "Nothing has changed" }).waitFor();
  const shift = await page.evaluate(() => {
    const observer = new PerformanceObserver(() => {});
    observer.observe({ type: "layout-shift", buffered: true });
    return observer.takeRecords().reduce((sum, { value }) => sum + value, 0);
  });
  assert.ok(shift < 0.02, String(shift));
});
