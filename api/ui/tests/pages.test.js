// Checks of every page: accessibility and size.

import assert from "node:assert/strict";
import { readdir } from "node:fs/promises";
import { join, relative } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { gzipSync } from "node:zlib";
import { violations } from "./support/accessibility.js";
import { DESKTOP, PHONE } from "./support/browser.js";
import { deploy } from "./support/counts.js";
import { newTraceId } from "./support/otlp.js";
import { withQuery } from "./support/search_page.js";
import { setStage } from "./support/stage.js";
import { checkout, clockAhead, lateJob, linkedFlow, unlinkedConsumer } from "./support/traces.js";

const WEB = fileURLToPath(new URL("../web/", import.meta.url));
/** The gzipped bytes that each page may load. No page gets more than 50,000, and 18,000 for the code of charts or groups. */
const MAX_BYTES = {
  search: 44_000,
  spans: 44_000,
  live: 46_000,
  start: 46_000,
  absent: 47_000,
  series: 60_000,
  trace: 45_900,
  queue: 45_900,
  model: 49_000,
  groups: 60_000,
  operation: 48_500,
  calls: 34_500,
  flow: 30_500,
  compare: 21_500,
  services: 34_500,
  service: 48_500,
  map: 41_000,
  explain: 34_500,
  doctor: 30_000,
  cluster: 21_000,
  sampling: 30_000,
  limits: 17_000,
  login: 14_500,
  unknown: 13_500,
};
/** Files that no page requests: types, the parts of which the node makes pages, and the icon of the browser's tab. */
const NOT_LOADED = /(\btypes\.js|\.html|^icon\.svg)$/;

const [a, b] = [checkout(), checkout({ slowerMs: 500 })];
const [job, flow] = [lateJob(), linkedFlow()];
const chat = {
  traceId: newTraceId(),
  name: "chat",
  attributes: { "gen_ai.prompt.0.content": "Hello" },
};
job.spans[0].links = [{ traceId: flow.mail.traceId, spanId: flow.mail.spans[1].spanId }];
/** The path of each page, and an element that it shows when it is complete. */
const PAGES = {
  search: ["/", (page) => page.getByRole("link", { name: /POST \/checkout/ })],
  spans: [
    withQuery("{ status = error } | by(kind) | select(statusMessage)"),
    (page) => page.getByText("statusMessage").nth(1),
  ],
  series: [
    withQuery("{} | rate() by (name)"),
    (page) => page.getByRole("table", { name: "Legend" }),
  ],
  live: ["/?live=1", (page) => page.getByRole("columnheader", { name: "Decision" })],
  start: ["/?service=nobody", (page) => page.getByRole("heading", { name: "Send the first span" })],
  absent: [
    `/trace/${"f".repeat(32)}`,
    (page) => page.getByRole("heading", { name: "No such trace" }),
  ],
  trace: [`/trace/${a.traceId}`, (page) => page.getByRole("heading", { name: "Resource" })],
  queue: [`/trace/${job.traceId}`, (page) => page.getByRole("list", { name: "Continues" })],
  model: [`/trace/${chat.traceId}`, (page) => page.getByRole("list", { name: "Conversation" })],
  flow: [`/flow/${flow.audit.traceId}`, (page) => page.getByRole("table", { name: "Handovers" })],
  compare: [`/compare?a=${a.traceId}&b=${b.traceId}`, (page) => page.getByRole("treegrid")],
  services: ["/services", (page) => page.getByRole("rowheader")],
  service: [
    "/services/shop?by=version",
    (page) => page.getByRole("table", { name: "Old and new version" }),
  ],
  groups: ["/?groupBy=service.version", (page) => page.getByRole("table", { name: "Groups" })],
  operation: [
    "/operation?service=shop&name=work",
    (page) => page.getByRole("table", { name: "Callers" }),
  ],
  calls: ["/calls", (page) => page.getByRole("table", { name: "Database statements" })],
  map: ["/map", (page) => page.getByRole("table", { name: "Edges" })],
  explain: ["/explain?last=30m", (page) => page.getByRole("button", { name: "Period" })],
  doctor: ["/doctor?settled=true", (page) => page.getByText("Fix:")],
  cluster: ["/cluster", (page) => page.getByRole("heading", { name: "The node is up" })],
  sampling: ["/policies", (page) => page.getByRole("table", { name: "Cost by attribute" })],
  limits: ["/limits", (page) => page.getByRole("rowheader")],
  login: ["/login", (page) => page.getByLabel("Token")],
  unknown: ["/no/such/page", (page) => page.getByText("Tenant")],
};
/** The browser reports the status of the unknown page or trace as an error. */
const NOT_FOUND = { expected: /status of 404 .*\/(no\/such\/page|f{32}\/outline)\)$/ };

const stage = setStage({
  spans: [
    a,
    b,
    clockAhead(),
    job,
    flow,
    unlinkedConsumer(),
    { spans: [...deploy(), chat] },
  ].flatMap(({ spans }) => spans),
  isCounted: true,
});

async function open(page, name) {
  const [path, content] = PAGES[name];
  // The node seems to have no traces.
  if (name === "start")
    await page.route(/last=30d/, (route) =>
      route.continue({ url: `${route.request().url()}&service=nobody` }),
    );
  await page.goto(path);
  await content(page).first().waitFor();
}

for (const name of Object.keys(PAGES)) {
  test(`the page ${name} follows WCAG 2.2 AA, light and dark, wide and narrow`, () =>
    stage.withPage(async (page) => {
      await open(page, name);
      const found = [];
      for (const viewport of [DESKTOP, PHONE]) {
        await page.setViewportSize(viewport);
        for (const colorScheme of ["light", "dark"]) {
          await page.emulateMedia({ colorScheme });
          const where = `${viewport.width} pixels, ${colorScheme}`;
          found.push(...(await violations(page)).map((violation) => `${where}: ${violation}`));
        }
        const isWide = await page.evaluate(() => document.documentElement.scrollWidth > innerWidth);
        if (isWide) found.push(`${viewport.width} pixels: the whole page scrolls sideways`);
      }
      assert.deepEqual(found, []);
    }, NOT_FOUND));
}

test("the search box at the top shows its whole placeholder", () =>
  stage.withPage(async (page) => {
    await open(page, "limits");
    for (const viewport of [DESKTOP, PHONE]) {
      await page.setViewportSize(viewport);
      const hiddenPixels = await page.locator("#find-text").evaluate((box) => {
        box.value = box.placeholder;
        return box.scrollHeight - box.clientHeight;
      });
      assert.equal(hiddenPixels, 0, `${viewport.width} pixels`);
    }
  }));

test("what a page loads is small, and every file counts for a page", (t) =>
  stage.withPage(async (page) => {
    const entries = await readdir(WEB, { recursive: true, withFileTypes: true });
    const paths = entries
      .filter((entry) => entry.isFile())
      .map((file) => relative(WEB, join(file.path, file.name)));
    const large = [];
    const uncounted = new Set(paths.filter((path) => !NOT_LOADED.test(path)));
    for (const name of Object.keys(PAGES)) {
      const files = [];
      const note = (response) => {
        const { pathname } = new URL(response.url());
        if (!pathname.startsWith("/v1/")) files.push(response.body());
        uncounted.delete(pathname.replace(/^\/ui\/\w+\//, ""));
      };
      page.on("response", note);
      await open(page, name);
      page.off("response", note);
      const bytes = gzippedBytes(await Promise.all(files));
      t.diagnostic(`${name}: ${bytes} bytes in ${files.length} files`);
      assert.ok(files.length > 3, name);
      if (!(bytes <= MAX_BYTES[name])) large.push(`${name} loads ${bytes} bytes`);
    }
    assert.deepEqual(large, []);
    assert.deepEqual([...uncounted], []);
  }, NOT_FOUND));

const gzippedBytes = (files) => files.reduce((sum, file) => sum + gzipSync(file).length, 0);
