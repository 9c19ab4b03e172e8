// The page of one trace. Fetches the trace, repeatedly while it is open.

import { address } from "../lib/address.js";
import { ask, message, pause } from "../lib/api.js";
import { notify } from "../lib/dom.js";
import { sentence } from "../lib/format.js";
import { startFrame } from "../lib/frame.js";

import { showNeighbours } from "./neighbours.js";
import { Outline } from "./outline.js";
import { View } from "./view.js";

/** Interval at which an open trace is fetched again. */
const REFRESH_MS = 2000;

/** The encoded id from the URL. The node accepts every form of it. */
const traceId = location.pathname.split("/").at(-1) ?? "";

startFrame();
const view = new View(traceId, load);
load();

async function load() {
  const shown = view.tree?.outline.head;
  try {
    /** @type {import("../lib/types.js").TraceOutline} */
    const answer = await ask(address(`/v1/traces/${traceId}/outline`));
    const isNew = shown?.spanCount !== answer.spanCount || shown?.state !== answer.state;
    if (isNew) view.show(new Outline(answer));
    // The flow takes a search, so it is not asked for with each new span.
    if (shown?.state !== answer.state) showNeighbours(answer);
    if (answer.state === "open") refresh();
  } catch (error) {
    if (!shown) {
      (await import("./absence.js")).showAbsence(traceId, error);
      return;
    }
    notify(sentence(message(error)));
    refresh();
  }
}

async function refresh() {
  await pause(REFRESH_MS);
  // A hidden tab is not refreshed.
  if (document.hidden) {
    document.addEventListener("visibilitychange", refresh, { once: true });
    return;
  }
  load();
}
