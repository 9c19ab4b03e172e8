// Measures when pages paint and when they are usable: medians over new browser profiles, against a release build.
// With the address of a first page as its argument, it measures only that.

import { startBrowser, withPage } from "./support/browser.js";
import { largeTrace } from "./support/large_trace.js";
import { send } from "./support/otlp.js";
import { startProgram } from "./support/program.js";
import { waitFor } from "./support/wait.js";

const RUNS = 7;

const median = (numbers) => numbers.sort((a, b) => a - b)[numbers.length >> 1];

/** Opens a page and waits for `selector`. */
async function measure(browser, name, url, selector) {
  const paints = [];
  const ready = [];
  for (let run = 0; run < RUNS; run += 1) {
    await withPage(browser, async (page) => {
      const began = performance.now();
      await page.goto(url, { waitUntil: "commit" });
      await page.waitForFunction((it) => document.querySelector(it), selector);
      ready.push(performance.now() - began);
      const painted = () => performance.getEntriesByName("first-contentful-paint")[0]?.startTime;
      await waitFor("the first paint", () => page.evaluate(painted));
      paints.push(await page.evaluate(painted));
    });
  }
  const [paint, usable] = [paints, ready].map((times) => Math.round(median(times)));
  console.log(`${name}: first paint ${paint} ms, usable after ${usable} ms`);
}

const browser = await startBrowser();
if (process.argv[2]) {
  const parts = {
    results: "#list a",
    "heat map": "#times span",
    differences: "#differences p",
    changes: "#changes a",
  };
  // The node keeps what it has read for a while, so the very first visit is measured apart.
  await withPage(browser, async (page) => {
    await page.goto(process.argv[2], { waitUntil: "commit" });
    const shown = Object.entries(parts).map(async ([name, selector]) => {
      const ms = await page.waitForFunction(
        (it) => document.querySelector(it) && performance.now(),
        selector,
      );
      console.log(`${name} at the first visit: ${Math.round(await ms.jsonValue())} ms`);
    });
    await Promise.all(shown);
  });
  for (const [name, selector] of Object.entries(parts))
    await measure(browser, name, process.argv[2], selector);
  await browser.close();
  process.exit();
}
const program = await startProgram({ demo: true });
try {
  const traces = [10_000, 100_000].map(largeTrace);
  for (const { spans } of traces) await send(program, spans);
  // A new demo sends ten minutes of traffic at once. Wait until only its regular traffic is left.
  let before = 0;
  const isQuiet = async () => {
    const answer = await fetch(`${program.url}/v1/traces/distribution?last=15m`);
    const { traces } = await answer.json();
    const grown = traces - before;
    before = traces;
    return traces > 0 && grown < traces / 100;
  };
  await waitFor("the demo's first traces", isQuiet);
  await measure(browser, "search", program.url, "#list a");
  for (const { traceId, spans } of traces) {
    const name = `trace of ${spans.length} spans`;
    await measure(browser, name, `${program.url}/trace/${traceId}`, "[role=row]");
  }
} finally {
  await browser.close();
  await program.stop();
}
