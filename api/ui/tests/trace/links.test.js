// Links from a span to its logs, with the files of the manual. No test follows a link.

import assert from "node:assert/strict";
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { test } from "node:test";
import { violations } from "../support/accessibility.js";
import { fromManual, shell } from "../support/manual.js";
import { newTraceId } from "../support/otlp.js";
import { setStage } from "../support/stage.js";
import { spanId } from "../support/traces.js";

const ODD = `a"b\\c'!&d=#/?@%2F é`;
const traceId = newTraceId();
const startMs = 1000 * Math.floor(Date.now() / 1000) - 9000;
const child = {
  ...{ traceId, spanId: spanId(2), parentSpanId: spanId(1), name: "GET /", service: ODD },
  ...{ startMs: startMs + 10.5, durationMs: 20, attributes: { up: "..", rows: 0 } },
  resource: { "k8s.pod.name": ODD },
};
const root = { traceId, spanId: spanId(1), name: "root", startMs, durationMs: 100 };
const stage = setStage({ spans: [root, child] });

/** @param {string} yaml */
async function apply(yaml) {
  await writeFile(join(stage.programs[0].directory, "links.yaml"), yaml);
  return shell(
    stage.programs[0],
    await fromManual("guides/link-to-logs.md", "Setting it up", "sh"),
  );
}

/**
 * @param {import("playwright-core").Page} page
 * @param {string} name
 */
async function linkOfChild(page, name) {
  await page.goto(`/trace/${traceId}?span=${child.spanId}`);
  return new URL(await page.getByRole("link", { name, exact: true }).getAttribute("href"));
}

test("a span leads to its logs, and says which value it lacks", () =>
  stage.withPage(async (page) => {
    assert.match(
      await apply(await fromManual("guides/link-to-logs.md", "Setting it up", "yaml")),
      /^2 links/,
    );
    assert.equal(
      (await linkOfChild(page, "Logs")).search,
      `?trace=${traceId}&span=${child.spanId}&from=${startMs + 10 - 60_000}&to=${startMs + 31 + 60_000}`,
    );
    const pod = await linkOfChild(page, "Pod");
    assert.equal(pod.origin, "https://console.example");
    assert.deepEqual(pod.pathname.split("/").map(decodeURIComponent), ["", "pods", ODD]);
    assert.deepEqual(await violations(page), []);
    await page.keyboard.press("Home");
    await page.getByText("Pod (needs resource.k8s.pod.name)").waitFor();
    const shown = await shell(stage.programs[0], "spandrel links off; spandrel links show");
    assert.match(shown, /^0 links.*\n# version \d+\nlinks: \[\]\n$/);
  }));

test("a value stays within its string in the queries of Loki and Kibana", () =>
  stage.withPage(async (page) => {
    await apply(await fromManual("guides/link-to-logs.md", "Loki in Grafana", "yaml"));
    const pane = JSON.parse((await linkOfChild(page, "Loki")).searchParams.get("panes")).a;
    assert.equal(
      pane.queries[0].expr,
      `{service_name=${JSON.stringify(ODD)}} | trace_id="${traceId}"`,
    );
    assert.deepEqual(pane.range, { from: `${startMs - 60_000}`, to: `${startMs + 60_100}` });

    await apply(
      await fromManual("guides/link-to-logs.md", "Kibana and OpenSearch Dashboards", "yaml"),
    );
    const state = new URLSearchParams((await linkOfChild(page, "Kibana")).hash.slice(2));
    assert.ok(state.get("_a").endsWith(String.raw`name:"a\"b\\c!'!!&d=#/?@%2F é"'))`));
    assert.ok(state.get("_g").includes(new Date(startMs + 10 - 300_000).toISOString()));
    assert.ok((await linkOfChild(page, "OpenSearch")).hash.includes(`traceId:%22${traceId}%22`));
  }));

test("a value chooses neither the host nor another path", () =>
  stage.withPage(async (page) => {
    await apply(`links:
- {name: Up, url: 'https://a.example/b/\${span.up}/c'}
- {name: Rest, margin: 0s, url: 'http://a.example/\${tenant}/\${name}/\${span.rows}/\${end_s}/\${start_ns}'}`);
    await assert.rejects(
      apply(`links: [{name: A, url: 'https://\${service}/'}]`),
      /choose the host/,
    );
    const { pathname } = await linkOfChild(page, "Rest");
    assert.equal(pathname, `/default/GET%20%2F/0/${startMs / 1000 + 1}/${startMs + 10}500000`);
    await page.getByText("Up (no valid address)").waitFor();
  }));
