// Queues within a trace, flows of linked traces, and the doctor.

import assert from "node:assert/strict";
import { test } from "node:test";
import { assertHarmless, MARKUP } from "./support/hostile_trace.js";
import { setStage } from "./support/stage.js";
import { lateJob, linkedFlow, unlinkedConsumer } from "./support/traces.js";

const [job, flow, unlinked] = [lateJob(), linkedFlow(), unlinkedConsumer()];
const { order, mail } = flow;
const stage = setStage({ spans: [...job.spans, ...flow.spans, ...unlinked.spans] });

const parameter = (page, name) => new URL(page.url()).searchParams.getAll(name);

/** Lets `change` edit the answers to a path. */
function rewrite(page, path, change) {
  return page.route(path, async (route) => {
    const answer = await (await route.fetch()).json();
    await route.fulfill({ json: { ...answer, ...change(answer) } });
  });
}

/** Waits until every bar is visible within its track, and the first takes a share of it between two bounds. */
function untilBars(page, least, most) {
  const areDrawn = ([least, most]) => {
    const boxes = [...document.querySelectorAll(".track .bar")].map((bar) =>
      [bar, bar.parentElement].map((one) => one.getBoundingClientRect()),
    );
    const share = boxes[0]?.[0].width / boxes[0]?.[1].width;
    const isVisible = ([bar, track]) => bar.width > 3 && bar.right <= track.right + 0.1;
    return share > least && share < most && boxes.every(isVisible);
  };
  return page.waitForFunction(areDrawn, [least, most]);
}

test("a wait in a queue is folded and named, and true scale is a switch", () =>
  stage.withPage(async (page) => {
    await page.goto(`/trace/${job.traceId}`);
    await page.getByText("Request 136 ms, whole trace 20.2 s").waitFor();
    const axis = page.locator("#axis");
    await axis.getByText("20 s in queue “receipts”").waitFor();
    const ticks = await axis.locator(".tick").allTextContents();
    assert.deepEqual(ticks.sort(), ["0 ms", "136 ms", "20.1 s", "20.2 s"]);
    await untilBars(page, 0.5, 0.7);

    // A drag over the last fifth of the overview zooms in on the job, not on the wait.
    const { x, y, width } = await page.locator("#map").boundingBox();
    await page.mouse.move(x + 0.8 * width, y + 10);
    await page.mouse.down();
    await page.mouse.move(x + width - 1, y + 10);
    await page.mouse.up();
    await page.getByText("20.1 s – 20.2 s").waitFor();
    await page.keyboard.press("0");

    await page.getByRole("button", { name: "True scale" }).click();
    await untilBars(page, 0, 0.02);
    await page.reload();
    await page.getByRole("button", { name: "True scale", pressed: true }).waitFor();
    await untilBars(page, 0, 0.02);
  }));

test("a trace names its neighbours, and leads to its flow", () =>
  stage.withPage(async (page) => {
    await page.goto(`/trace/${mail.traceId}`);
    const list = (name) => page.getByRole("list", { name });
    assert.match(
      await list("Continues").textContent(),
      /shop POST \/orders.*1.50 s in queue “orders”/,
    );
    await list("Continued by").getByRole("link", { name: "audit record" }).waitFor();

    await page.getByRole("link", { name: "Flow" }).click();
    const rows = page.locator("#trace-rows tr");
    await rows.first().waitFor();
    assert.deepEqual(await rows.getByRole("rowheader").allTextContents(), [
      `${order.traceId.slice(0, 8)} shop POST /orders`,
      `${mail.traceId.slice(0, 8)} ✗ mail process order`,
      `${flow.audit.traceId.slice(0, 8)} audit record`,
    ]);
    for (const [place, name, href] of [
      [rows, mail.traceId.slice(0, 8), `/trace/${mail.traceId}`],
      [rows, "record", "/operation?service=audit&name=record"],
      [page.locator("#handovers"), "audit", "/services/audit"],
    ]) {
      assert.equal(await place.getByRole("link", { name }).first().getAttribute("href"), href);
    }
    await untilBars(page, 0.3, 0.5);
    assert.equal(await page.locator(".wait").count(), 2);
    await page.getByRole("button", { name: "True scale" }).click();
    await untilBars(page, 0, 0.03);

    await rows.getByRole("link", { name: "1 after" }).click();
    await page.getByRole("cell", { name: "absent", exact: true }).waitFor();
    await page.getByRole("cell", { name: "unknown" }).waitFor();
    await page.getByLabel("Depth").selectOption("1");
    await page.getByText("Traces or handovers are left out").waitFor();
    assert.deepEqual(parameter(page, "depth"), ["1"]);
    await page.goBack();
    await rows.getByText("POST /orders").waitFor();
  }));

test("a trace that is kept as linked says so, and does without its neighbours", () =>
  stage.withPage(
    async (page) => {
      const decision = { trigger: "promoted", policy: "linked", probability: 0 };
      await rewrite(page, /\/outline$/, () => ({ state: "kept", decision }));
      const error = { code: "unavailable", message: "no node answers" };
      await page.route(/\/flow\?/, (route) => route.fulfill({ status: 503, json: { error } }));
      await page.goto(`/trace/${order.traceId}`);
      await page.getByText("Kept because it is linked to a trace that failed").waitFor();
      await page.getByText("Linked traces could not be loaded. No node answers.").waitFor();
      await page.getByRole("heading", { name: "Resource" }).waitFor();
    },
    { expected: /status of 503/ },
  ));

test("the search page keeps and shows the condition on links", () =>
  stage.withPage(async (page) => {
    await page.goto(`/?linkedTo=${mail.traceId}`);
    const found = page.locator("#list tbody");
    await found.getByText("record").waitFor();
    assert.equal(await found.count(), 1);
    await page.getByText(`Links to ${mail.traceId}`).waitFor();
    await page.getByLabel("Time range").selectOption("1h");
    assert.deepEqual(parameter(page, "linkedTo"), [mail.traceId]);
    await page.getByRole("button", { name: "Remove the condition on links" }).click();
    await found.getByText("POST /orders").first().waitFor();
    assert.deepEqual(parameter(page, "linkedTo"), []);
  }));

test("a search lists traces that the heat map does not count, as those kept as linked", () =>
  stage.withPage(async (page) => {
    await rewrite(page, /\/distribution\?/, () => ({ traces: 0, failed: 0, cells: [] }));
    await page.goto("/?service=audit");
    await page.locator("#list tbody").getByText("record").first().waitFor();
  }));

test("the doctor names a fault with its fix, and tells health from ignorance", () =>
  stage.withPage(async (page) => {
    const verdict = (name) => page.getByRole("heading", { name, exact: true }).waitFor();
    await page.goto("/doctor?service=nobody");
    await verdict("No traces to check");
    await page.getByLabel("All spans are sent").check();
    await page.getByLabel("Only traces of this service").fill("audit");
    await page.keyboard.press("Enter");
    await verdict("No gaps in the instrumentation");
    assert.deepEqual(parameter(page, "service"), ["nobody", "audit"]);

    await page.goto("/doctor?settled=true&service=shop&limit=1");
    await verdict("No gaps in the instrumentation of this sample");
    await rewrite(page, /\/v1\/doctor/, ({ receipt }) => {
      const missing = [{ ...receipt, node: "2", reason: "it is down" }];
      return { receipt: { ...receipt, complete: false, missing } };
    });
    await page.getByRole("button", { name: "Refresh" }).click();
    await verdict("No findings, but not all traces could be checked");
    await page.getByText(/Incomplete\. node 2/).waitFor();

    await page.goto("/doctor?settled=true&service=importer");
    await verdict("1 error in the instrumentation");
    const finding = page.getByRole("listitem").filter({ hasText: "unlinked_consumer" });
    assert.match(await finding.textContent(), /importer.*Fix: \w/);
    await finding.getByRole("link", { name: unlinked.traceId.slice(0, 8) }).click();
    await page.getByRole("row", { selected: true }).getByText("process import").waitFor();
  }));

test("markup in the names of queues and services stays text", () =>
  stage.withPage(async (page) => {
    const name = `${MARKUP}\u202e`;
    const [late, linked] = [lateJob(name), linkedFlow({ queue: name, service: name })];
    await stage.send([...late.spans, ...linked.spans, ...unlinkedConsumer(name).spans]);
    for (const [path, place] of [
      [`/trace/${late.traceId}`, "#axis"],
      [`/trace/${linked.order.traceId}`, "#neighbours"],
      [`/flow/${linked.order.traceId}`, "#handovers"],
      [`/doctor?settled=true&service=${encodeURIComponent(name)}`, "#findings"],
    ]) {
      await page.goto(path);
      await page.locator(place).getByText("<img src=x").first().waitFor();
      await assertHarmless(page);
    }
  }));
