// The cluster page: the state of the cluster, and what to do if there is a problem.

import { address } from "../lib/address.js";
import { ask, isAbort, message, pause } from "../lib/api.js";
import { byId, element, fill, foreign, prose } from "../lib/dom.js";
import { count, counted, duration, size, timeAndAge, timeOfDay, ZONE } from "../lib/format.js";
import { startFrame } from "../lib/frame.js";
import { listen } from "../lib/keys.js";
import { findings, isSilent } from "./health.js";
import { followStorage } from "./storage.js";

/** @typedef {import("./health.js").Cluster} Cluster */
/** @typedef {import("./health.js").Finding} Finding */

/**
 * @typedef {object} Status
 * @property {string} node
 * @property {string} version
 * @property {boolean} ready
 * @property {string} notReadyBecause
 * @property {string} [expiryPausedBecause]
 * @property {string} [pagingFailsBecause]
 * @property {number} pressure
 * @property {number} creditCapacityBytes
 * @property {number} creditUsedBytes
 * @property {number} openTraces
 * @property {number} unpagedTraces
 * @property {number} journalBytes
 * @property {string} journalSince
 * @property {number} blockBytes
 * @property {number} indexBytes
 * @property {number} retentionSeconds
 */

const REFRESH_MS = 2000;

/** @type {Finding[]} */
let ofColdTier = [];

async function follow() {
  let seen = "";
  for (;;) {
    try {
      /** @type {Cluster} */
      const cluster = await ask(address("/v1/cluster"));
      /** @type {Status} */
      const status = await ask(address("/v1/status"));
      draw(cluster, status);
      seen = ` The figures below are from ${timeOfDay(Date.now()).slice(0, 8)} ${ZONE}.`;
    } catch (error) {
      if (isAbort(error)) return;
      const advice = element("p", {}, `The page asks again every two seconds.${seen}`);
      fill(byId("sentence"), element("span", { class: "error" }, "✗ ", prose(message(error))));
      fill(byId("advice"), advice);
    }
    await pause(REFRESH_MS);
    while (document.hidden) await pause(REFRESH_MS);
  }
}

/**
 * @param {Cluster} cluster
 * @param {Status} status
 */
function draw(cluster, status) {
  const found = [...ofNode(status), ...findings(cluster)];
  const isUrgent = found.some((finding) => finding.isBad);
  const [first, ...others] = isUrgent ? [...found, ...ofColdTier] : [...ofColdTier, ...found];
  const sentence = byId("sentence");
  // Screen readers announce every change of a status, so an equal one is not replaced.
  if (sentence.textContent !== heading(first).textContent)
    fill(sentence, ...heading(first).childNodes);
  const advice = element(
    "div",
    {},
    ...explanation(first),
    ...others.flatMap((finding) => [
      element("h2", {}, ...heading(finding).childNodes),
      ...explanation(finding),
    ]),
  );
  // Replacing an equal text would clear the user's selection while copying a command.
  const place = byId("advice");
  if (place.textContent !== advice.textContent) fill(place, ...advice.childNodes);
  fill(byId("nodes"), ...table(cluster));
  fill(byId("here"), ...facts(status));
}

/**
 * @param {Status} status
 * @returns {Finding[]}
 */
function ofNode(status) {
  if (!status.ready) {
    const text = `Node ${status.node} is not ready.`;
    return [{ text, advice: `${status.notReadyBecause}.`, isBad: true }];
  }
  if (status.pressure >= 4) {
    const advice =
      "Its memory is used up, so clients have to retry. Give it more with `--memory`, or add a node.";
    return [{ text: `Node ${status.node} refuses spans.`, advice, isBad: true }];
  }
  if (status.pagingFailsBecause) {
    const text = `Node ${status.node} cannot write some traces to blocks.`;
    return [{ text, advice: `${status.pagingFailsBecause}.`, isBad: true }];
  }
  if (status.expiryPausedBecause) {
    const text = `Node ${status.node} has paused the deletion of expired traces.`;
    return [{ text, advice: `It found that ${status.expiryPausedBecause}.`, isBad: true }];
  }
  return [];
}

/** @param {Finding} finding */
function heading({ text, isBad }) {
  return element("span", {}, isBad ? element("span", { class: "error" }, "✗ ") : null, text);
}

/** @param {Finding} finding */
function explanation({ advice, command }) {
  const nodes = [];
  if (advice) nodes.push(element("p", {}, prose(advice)));
  if (command) nodes.push(element("pre", {}, command));
  return nodes;
}

/** @param {Cluster} cluster */
function table({ nodes, asked }) {
  const names = [
    "Node",
    "State",
    "Raft role",
    "Version",
    "Last heard",
    "Primary of",
    "In-sync",
    "Joining",
    "Address",
    "Zone",
  ];
  const head = element("tr", {}, ...names.map((name) => element("th", { scope: "col" }, name)));
  const rows = nodes.map((node) => {
    const isHere = node.node === asked;
    const state = isSilent(node)
      ? element("span", { class: "error" }, `✗ ${node.state}`)
      : node.state;
    const heard = node.silentMs === null ? "never" : `${duration(node.silentMs * 1e6)} ago`;
    const cells = [
      node.version ?? "?",
      isHere ? "here" : heard,
      counted(node.primaryShards, "shard"),
      count(node.inSyncShards),
      count(node.fillingShards),
    ].map((text) => element("td", {}, text));
    return element(
      "tr",
      {},
      element("th", { scope: "row" }, node.node),
      element("td", {}, state),
      element("td", {}, node.role),
      ...cells,
      element("td", {}, foreign(node.httpAddress || node.linkAddress)),
      element("td", {}, foreign(node.zone)),
    );
  });
  return [element("thead", {}, head), element("tbody", {}, ...rows)];
}

/** @param {Status} status */
function facts(status) {
  const now = Date.now();
  const days = status.retentionSeconds / 86400;
  const shownDays = Number(days.toFixed(1));
  /** @type {[string, string][]} */
  const rows = [
    ["Node", `${status.node}, version ${status.version}`],
    ["Memory for spans", `${size(status.creditUsedBytes)} of ${size(status.creditCapacityBytes)}`],
    ["Open traces", count(status.openTraces)],
    ["Kept, not in a block yet", count(status.unpagedTraces)],
    ["Journal", `${size(status.journalBytes)}, since ${timeAndAge(status.journalSince, now)}`],
    ["Blocks", size(status.blockBytes)],
    ["Index", size(status.indexBytes)],
    [
      "Retention",
      days >= 1
        ? `${shownDays} ${shownDays === 1 ? "day" : "days"}`
        : duration(status.retentionSeconds * 1e9),
    ],
  ];
  return rows.flatMap(([name, value]) => [element("dt", {}, name), element("dd", {}, value)]);
}

startFrame();
listen([]);
follow();
followStorage((advice) => {
  const command = "spandrel cold status";
  ofColdTier = advice ? [{ text: "The cold tier fails.", advice, command, isBad: true }] : [];
});
