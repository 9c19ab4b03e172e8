import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { symlink } from "node:fs/promises";
import { join } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { follow, shell, stepsOf } from "./support/manual.js";
import { freePorts } from "./support/program.js";
import { editor, openTrace, traces } from "./support/search_page.js";
import { setStage } from "./support/stage.js";
import { waitFor } from "./support/wait.js";

/** The cause of the failures in the demo (`node/src/demo/release.rs`). */
const CAUSE = "service.version = 2.4.1";
/** The demo first sends the traffic of ten minutes at once, which takes long with a debug build. */
const HISTORY_MS = 360_000;
const POLL_MS = 1_000;
/** `.ci/install-python` makes it, with the packages of the tutorial. */
const VENV = fileURLToPath(new URL("../../../target/python", import.meta.url));

const stage = setStage({ demo: true });

/** Whether the faulty release is the first difference of the failed traces. */
async function isCauseKnown() {
  const answer = await fetch(`${stage.programs[0].url}/v1/traces/differences?last=15m`);
  const [first] = (await answer.json()).attributes;
  return `${first.key} = ${first.value}` === CAUSE && first.selectedShare > 0.6;
}

/** Whether enough calls of the faulty release are counted that its figures do not depend on chance. */
async function isReleaseCounted() {
  const query = "last=15m&service=payment-service&kind=entry&by=version";
  const answer = await fetch(`${stage.programs[0].url}/v1/services/statistics?${query}`);
  const { series } = await answer.json();
  return series.some(({ version, calls }) => version === "2.4.1" && calls >= 50);
}

test("an incident: the search page names the cause, one click opens the span that failed", () =>
  stage.withPage(async (page) => {
    // The counts come first, because polling for differences slows the node down.
    await waitFor("the counts of the demo's release", isReleaseCounted, HISTORY_MS, POLL_MS);
    await waitFor("the demo's history", isCauseKnown, HISTORY_MS, POLL_MS);
    await page.goto("/");
    await page.getByRole("table").getByRole("button", { name: CAUSE }).waitFor();

    await openTrace(traces(page).filter({ hasText: "in payment-service POST /v1/charges" }));
    await page.waitForURL(/\/trace\/[0-9a-f]{32}/);
    const selected = page.getByRole("treegrid", { name: "Spans" }).getByRole("row", {
      selected: true,
    });
    await selected.getByText("POST /v1/charges").waitFor();
    await page.getByText("Failed first in").waitFor();
  }));

test("after a deploy: three clicks show the faulty version, and a fourth its failed traces", () =>
  stage.withPage(async (page) => {
    await waitFor("the counts of the demo's release", isReleaseCounted, HISTORY_MS, POLL_MS);
    await page.goto("/limits");
    for (const name of ["Services", "payment-service", "By version"]) {
      await page.getByRole("link", { name, exact: true }).click();
    }
    const pair = page.getByRole("table", { name: "Old and new version" });
    assert.equal(await pair.getByLabel("Old version").inputValue(), "2.4.0");
    assert.equal(await pair.getByLabel("New version").inputValue(), "2.4.1");
    for (const name of [/^Errors/, /^p50/]) {
      const change = pair.getByRole("row", { name }).getByRole("cell").last();
      assert.match(await change.locator(".error").innerText(), /^(×|from 0)/);
    }

    await pair.getByRole("link", { name: "failed traces of payment-service 2.4.1" }).click();
    await traces(page).filter({ hasText: "in payment-service POST /v1/charges" }).first().waitFor();
    assert.match(await editor(page).inputValue(), /version = "2\.4\.1"/);
  }));

const skip = !process.env.CI && !existsSync(VENV) && "run .ci/install-python first";

test("the commands of the tutorial print what it shows", { skip }, async () => {
  const [program] = stage.programs;
  const [start, ...steps] = await stepsOf("start/tutorial.md");
  // The stage has run this with free ports, and the first test above makes the tutorial's clicks.
  assert.equal(start.script, "spandrel node start --demo\n");
  assert.ok(steps.filter(({ shown }) => shown).length >= 6);

  // Without an index, pip only checks that the prepared environment has the tutorial's packages.
  await symlink(VENV, join(program.directory, "venv"));
  const [port] = await freePorts(1);
  for (const step of steps) {
    step.script = step.script.replace("python3 -m venv venv\n", "").replaceAll("8000", port);
  }
  try {
    await follow(program, steps, { PIP_NO_INDEX: "1" });
  } catch (error) {
    await shell(program, "kill $(cat app.pid) || true");
    throw error;
  }
});

test("the guide to hiding secrets prints what it shows", async () => {
  const steps = await stepsOf("guides/hide-secrets.md");
  assert.match(steps.at(-1).shown, /\*\*\*/);
  await follow(stage.programs[0], steps);
});
