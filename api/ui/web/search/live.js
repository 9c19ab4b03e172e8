// The live view: the newest traces and the decisions on them.

import { address } from "../lib/address.js";
import { ask, isAbort, message, pause } from "../lib/api.js";
import { byId, fill, prose } from "../lib/dom.js";
import { sentence } from "../lib/format.js";
import { missing } from "../lib/receipt.js";
import { heading, items } from "./list.js";

/** @typedef {import("../lib/types.js").SearchAnswer} SearchAnswer */

const PAUSE_MS = 2000;
/** Hints take further searches, so they are asked for only in one of so many rounds. */
const HINT_ROUNDS = 5;
const SHOWN_TRACES = 50;
/** Spans arrive some seconds after their trace began, and most traces are decided ten seconds after the last one. */
const DECIDED_AFTER_MS = 20_000;

/**
 * Updates the list until the signal aborts. Errors are not final, because the node may return.
 * @param {URLSearchParams} filter
 * @param {(answer: SearchAnswer) => void} showHints
 * @param {AbortSignal} signal
 */
export async function follow(filter, showHints, signal) {
  const hasSpans = filter.has("spss");
  const query = new URLSearchParams(filter);
  query.set("last", "1m");
  query.delete("from");
  query.delete("to");
  query.set("include", "dropped");
  query.set("limit", String(SHOWN_TRACES));
  for (let round = 0; !signal.aborted; round += 1) {
    await untilVisible(signal);
    const hasHints = round % HINT_ROUNDS === 0;
    query.set("hints", String(hasHints));
    try {
      /** @type {SearchAnswer} */
      const newest = await ask(address("/v1/traces/search", query), { signal });
      if (hasHints) showHints(newest);
      if (hidesDecided(newest)) {
        const before = new URLSearchParams(query);
        before.set("hints", "false");
        const end = Date.parse(newest.receipt.to) - DECIDED_AFTER_MS;
        before.set("to", new Date(end).toISOString());
        /** @type {SearchAnswer} */
        const decided = await ask(address("/v1/traces/search", before), { signal });
        show(
          decided,
          { isFirst: round === 0, hasSpans },
          "These traces began 20 seconds ago, because newer ones are not decided yet.",
        );
      } else {
        show(
          newest,
          { isFirst: round === 0, hasSpans },
          "These are the newest traces, including dropped ones.",
        );
      }
    } catch (error) {
      if (isAbort(error)) throw error;
      fill(byId("problem"), prose(sentence(message(error))));
    }
    await pause(PAUSE_MS, signal);
  }
}

/**
 * With many traces per second, the newest are all too young: they are incomplete and undecided.
 * @param {SearchAnswer} newest
 */
function hidesDecided({ traces, nextCursor }) {
  const open = traces.filter((trace) => trace.state === "open").length;
  return nextCursor !== null && open > traces.length / 2;
}

/**
 * @param {SearchAnswer} answer
 * @param {{ isFirst: boolean, hasSpans: boolean }} options
 * @param {string} what
 */
function show(answer, { isFirst, hasSpans }, what) {
  const list = byId("list");
  // Do not move links away from the pointer or the keyboard focus.
  const isUsed = list.matches(":hover") || list.matches(":focus-within");
  if (isFirst || !isUsed) {
    list.classList.remove("dated");
    const longestMs = Math.max(0, ...answer.traces.map((trace) => trace.durationMs));
    fill(
      list,
      heading(null),
      ...items(answer.traces, { longestMs, isLive: true, hasSpans, columns: [] }),
    );
  }
  byId("problem").textContent = "";
  byId("results").classList.remove("waiting");
  const text =
    answer.traces.length === 0
      ? "No traces in the last minute."
      : `${what} The list pauses while you point at it.`;
  fill(
    byId("receipt"),
    `${answer.receipt.complete ? text : ""} ${missing(answer.receipt) ?? ""}`.trim(),
  );
}

/**
 * Waits while the tab is hidden, so that it sends no requests.
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
export function untilVisible(signal) {
  if (!document.hidden) return Promise.resolve();
  return new Promise((resolve) => {
    document.addEventListener("visibilitychange", () => resolve(), { once: true, signal });
  });
}
