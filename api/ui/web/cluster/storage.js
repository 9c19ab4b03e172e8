// The section on storage: the cold tier, and how each node's disk is used.

import { address } from "../lib/address.js";
import { ask, isAbort, message, pause } from "../lib/api.js";
import { byId, element, fill, foreign, prose } from "../lib/dom.js";
import { count, counted, dayAndTime, sentence, size, ZONE } from "../lib/format.js";

/**
 * @typedef {object} NodeStorage
 * @property {string} node
 * @property {number} hotBytes
 * @property {number} coldLocalBytes
 * @property {number} freeBytes
 * @property {number | null} growthBytesPerDay
 * @property {number | null} lastsSeconds
 * @property {number} waitingHours
 */

/**
 * @typedef {object} Storage
 * @property {boolean} enabled
 * @property {boolean} readOnly
 * @property {string[]} warnings
 * @property {string | null} url
 * @property {number} afterSeconds
 * @property {string | null} error
 * @property {string | null} movedBefore
 * @property {number} archives
 * @property {string} spans
 * @property {string} bytes
 * @property {NodeStorage[]} nodes
 */

/** Slower than the rest of the page, because each answer costs a request to the store. */
const REFRESH_MS = 15_000;
/** A request that has failed is repeated sooner. */
const RETRY_MS = 2000;
const UNKNOWN = "not known yet";

/** @param {(failure: string | null) => void} report gets the error of the cold tier after each answer */
export async function followStorage(report) {
  for (;;) {
    let pauseMs = REFRESH_MS;
    try {
      /** @type {Storage} */
      const storage = await ask(address("/v1/cluster/storage"));
      fill(byId("cold"), ...summary(storage));
      fill(byId("disks"), ...table(storage.nodes));
      report(storage.error && sentence(storage.error));
    } catch (error) {
      if (isAbort(error)) return;
      fill(byId("cold"), "The storage figures could not be loaded: ", prose(message(error)));
      fill(byId("disks"));
      pauseMs = RETRY_MS;
    }
    await pause(pauseMs);
    while (document.hidden) await pause(1000);
  }
}

/** @param {Storage} storage */
function summary(storage) {
  const { url, movedBefore, archives, spans, bytes } = storage;
  const switched = storage.enabled ? `on: hours move after ${period(storage.afterSeconds)}` : "off";
  const state = storage.readOnly ? "read-only" : switched;
  if (!url) return [`The cold tier is ${state}.`];
  const content = `${counted(archives, "archive")} with ${counted(Number(spans), "span")}`;
  const before = movedBefore && dayAndTime(movedBefore).slice(0, 16);
  return [
    `The cold tier is ${state}. `,
    foreign(url),
    ` has ${size(Number(bytes))} in ${content}.`,
    before ? ` The hours before ${before} ${ZONE} have moved.` : null,
    ...storage.warnings.map((warning) => prose(` ${sentence(warning)}`)),
  ];
}

/** @param {number} seconds */
function period(seconds) {
  const hours = Math.floor(seconds / 3600);
  if (hours === 0) return "under an hour";
  return hours < 48 ? counted(hours, "hour") : counted(Math.floor(hours / 24), "day");
}

/** @param {NodeStorage[]} nodes */
function table(nodes) {
  const names = [
    "Node",
    "Hot",
    "Cold, local",
    "Free",
    "Daily growth",
    "Disk lasts",
    "Waiting hours",
  ];
  const head = element("tr", {}, ...names.map((name) => element("th", { scope: "col" }, name)));
  const rows = nodes.map((node) => {
    const growth = node.growthBytesPerDay;
    const lasts = node.lastsSeconds === null ? "does not fill" : period(node.lastsSeconds);
    const cells = [
      ...[node.hotBytes, node.coldLocalBytes, node.freeBytes].map(size),
      growth === null ? UNKNOWN : size(growth),
      growth === null ? UNKNOWN : lasts,
      count(node.waitingHours),
    ].map((text) => element("td", {}, text));
    return element("tr", {}, element("th", { scope: "row" }, node.node), ...cells);
  });
  return [element("thead", {}, head), element("tbody", {}, ...rows)];
}
