import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { test } from "node:test";
import { BINARY } from "./support/program.js";
import { setStage } from "./support/stage.js";

const stage = setStage({ nodes: 3 });

test("lost pieces and a zone that must not fail are named", () =>
  stage.withPage(async (page) => {
    await page.route("**/v1/cluster", async (route) => {
      const cluster = await (await fetch(route.request().url())).json();
      cluster.nodes[1].lostBlocks = 1;
      cluster.nodes[2].damagedBlocks = 2;
      await route.fulfill({
        json: { ...cluster, lostPieces: 2, criticalZones: [{ zone: "<a>" }] },
      });
    });
    await page.goto(`/cluster`);
    await page.getByRole("heading", { name: "Zone <a> must not fail." }).waitFor();
    await page.getByRole("heading", { name: "2 pieces have been given up" }).waitFor();
    await page.getByRole("heading", { name: "Node 2 has lost 1 block with traces" }).waitFor();
    await page.getByRole("heading", { name: "Node 3 has 2 blocks with damaged" }).waitFor();
    await page.unrouteAll({ behavior: "wait" });
  }));

test("a leaving node is to be stopped only when its older data is copied", () =>
  stage.withPage(async (page) => {
    let neededCopies = 239;
    await page.route("**/v1/cluster", async (route) => {
      const cluster = await (await fetch(route.request().url())).json();
      const replicas = { primaryShards: 0, inSyncShards: 0, fillingShards: 0 };
      Object.assign(cluster.nodes[2], { state: "draining", neededCopies, ...replicas });
      await route.fulfill({ json: cluster });
    });
    await page.goto(`/cluster`);
    await page.getByText("Keep it running.").waitFor();
    assert.equal(await page.getByText("spandrel node remove").count(), 0);
    neededCopies = 0;
    await page.getByText("spandrel node remove 3").waitFor();
    await page.unrouteAll({ behavior: "wait" });
  }));

test("the sentence changes when one of three nodes is killed", (t) =>
  stage.withPage(async (page) => {
    await page.goto(`/cluster`);
    const sentence = (name) => page.getByRole("heading", { name });
    await sentence("All 3 nodes are up").waitFor();
    await stage.programs[2].kill();
    const killed = performance.now();
    await sentence(/is down/)
      .first()
      .waitFor();
    t.diagnostic(`it said so after ${Math.round(performance.now() - killed)} ms`);
  }));

// Only a majority marks a node down, so the page showed the second dead node as up.
test("without a majority no dead node is shown as up", () =>
  stage.withPage(async (page) => {
    await page.goto(`/cluster`);
    await stage.programs[1].kill();
    await page.getByText(/Node 1 has heard from no majority since/).waitFor();
    assert.equal(await page.getByRole("cell", { name: "up", exact: true }).count(), 1);
    assert.equal(await page.getByRole("cell", { name: "unreachable" }).count(), 1);
    assert.equal(await page.getByText("spandrel node remove").count(), 0);

    const status = spawnSync(BINARY, ["node", "status", "--addr", stage.programs[0].url]);
    assert.match(String(status.stdout), /NO MAJORITY node 1 has heard from no majority/);
    assert.equal(status.status, 1);
  }));
