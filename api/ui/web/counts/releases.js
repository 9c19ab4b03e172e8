// Marks on charts for the times at which services got new versions.

import { address, scope } from "../lib/address.js";
import { ask } from "../lib/api.js";
import { element, foreign, oneLine } from "../lib/dom.js";
import { stepFor } from "./step.js";

/** The steps of the chart's range. As many before it show which versions are old. */
const STEPS = 60;
/** A version is new if, at its rate, it would have had so many calls before. A rare one may just have had none. */
const MISSED_CALLS = 5;
/** Only the latest marks have room for a name. */
const NAMED = 3;
/** So many of the newest traces of a search show which services it passes through. */
const TRACES = "200";

/**
 * A chart stands without its marks, so a failure only leaves them out.
 * @param {HTMLElement[]} plots
 * @param {{ from: number, to: number }} range of their time axes
 * @param {{ service?: string, search?: URLSearchParams }} [subject] what the charts show, if not all services
 */
export async function markReleases(plots, { from, to }, { service, search } = {}) {
  const layers = plots.map((plot) => {
    plot.querySelector(".releases")?.remove();
    return plot.appendChild(element("div", { class: "releases" }));
  });
  const [start, end] = [Math.max(0, 2 * from - to), to].map((at) => new Date(at).toISOString());
  // An axis is a little longer than the chosen range, which must not make the steps coarser.
  const step = stepFor(0.9 * (to - from), STEPS);
  const asked = {
    ...scope(),
    service,
    from: start,
    to: end,
    step,
    by: "version",
    kind: "entry",
    limit: "500",
  };
  const releases = await ask(address("/v1/services/statistics", asked))
    .then((counts) => releasesOf(counts).filter(({ time }) => time >= from && time < to))
    .then((all) => (search && all.length > 0 ? passedBy(search, all) : all))
    .catch(() => []);
  for (const [at, { time, one }] of releases.entries()) {
    const [share, text] = [(time - from) / (to - from), oneLine(`${one.service} ${one.version}`)];
    for (const layer of layers) {
      const name = element(
        "span",
        { class: at < NAMED ? "version" : "unseen" },
        "new: ",
        foreign(text),
      );
      const mark = element("div", { class: share > 0.5 ? "release late" : "release" }, name);
      Object.assign(mark.style, { left: `${100 * share}%`, paddingTop: `${14 * (at % NAMED)}px` });
      layer.append(mark);
    }
  }
}

/**
 * The releases of the services that the traces of a search pass through.
 * @param {URLSearchParams} search
 * @param {ReturnType<typeof releasesOf>} releases
 */
async function passedBy(search, releases) {
  const asked = new URLSearchParams([...search, ["limit", TRACES], ["hints", "false"]]);
  /** @type {import("../lib/types.js").SearchAnswer} */
  const { traces } = await ask(address("/v1/traces/search", asked));
  return releases.filter(({ one }) =>
    traces.some(({ services }) => services.includes(one.service)),
  );
}

/**
 * The new versions, each with the start of its first step. The latest comes first.
 * @param {import("./types.js").Statistics} counts
 */
function releasesOf({ series, stepMs = 0, receipt }) {
  const first = (/** @type {(typeof series)[number]} */ { steps }) =>
    steps?.calls.findIndex(Boolean) ?? 0;
  const fresh = series.filter((one) => {
    const without =
      first(one) - Math.min(...series.filter(({ service }) => service === one.service).map(first));
    const rate = one.calls / ((one.steps?.calls.length ?? 1) - first(one));
    return one.version && one.version !== "(other)" && (without - 1) * rate >= MISSED_CALLS;
  });
  const timed = fresh.map((one) => ({ one, time: Date.parse(receipt.from) + first(one) * stepMs }));
  return timed.sort((a, b) => b.time - a.time);
}
