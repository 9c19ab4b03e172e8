import { test } from "node:test";
import { setStage } from "../support/stage.js";
import { checkout, paidCheckout } from "../support/traces.js";

/** Failed traces are kept at once; all others stay open during the test. */
const SLOW_DECISIONS = `
decision: { idle: 60s, max_age: 120s }
policies:
  - { name: errors, type: status_code, status_codes: [ERROR] }
`;
/** More traces than the list shows. */
const OPEN = 60;

const stage = setStage({ policy: SLOW_DECISIONS });

test("live traces are those that are decided, where many come", () =>
  stage.withPage(async (page) => {
    const traces = page.getByRole("region", { name: "Traces" }).getByRole("row");
    await stage.send(checkout({ agoMs: 30_000 }).spans);
    await page.goto("/?live=1");
    await traces.filter({ hasText: "kept by errors" }).waitFor();

    const open = Array.from({ length: OPEN }, () => paidCheckout());
    await stage.send(open.flatMap(({ spans }) => spans));
    await page.getByText("newer ones are not decided yet").waitFor();
    await traces.filter({ hasText: "kept by errors" }).waitFor();
  }));
