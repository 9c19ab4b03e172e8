// The start page: failed and slow traces, when they occurred, and what they have in common.

import { address, parameters } from "../lib/address.js";
import { ask, isAbort, message, pause, Refusal } from "../lib/api.js";
import { copy } from "../lib/clipboard.js";
import { byId, element, fill } from "../lib/dom.js";
import { sentence } from "../lib/format.js";
import { startFrame } from "../lib/frame.js";
import { listen } from "../lib/keys.js";
import { hints, missing } from "../lib/receipt.js";
import { Conditions } from "./conditions.js";
import { drawDifferences, drawSelection } from "./differences.js";
import { HeatMap } from "./heatmap.js";
import { items, moveFocus } from "./list.js";
import { follow, untilVisible } from "./live.js";
import { isInstant, Query } from "./query.js";
import { drawStart, hideStart } from "./start.js";

/** @typedef {import("../lib/types.js").SearchAnswer} SearchAnswer */
/** @typedef {import("../lib/types.js").Distribution} Distribution */

/** Traces per page of the list. If all traces fit, the list is not limited to the slowest 5 %. */
const PAGE_TRACES = 50;
const FIRST_TRACE_PAUSE_MS = 2000;
/** Most traces that are loaded again when the user navigates back. */
const MAX_RESTORED = 500;

class SearchPage {
  constructor() {
    this.query = new Query(parameters());
    this.conditions = new Conditions(this.query, () => this.changed());
    this.heatMap = new HeatMap((selected) => this.select(selected));
    this.running = new AbortController();
    /** @type {import("../lib/types.js").Receipt | null} */
    this.receipt = null;
    /** @type {string | null} */
    this.nextCursor = null;
    /** @type {import("./list.js").Options} */
    this.drawing = { longestMs: 0, isLive: false };
    this.shownSelection = "failed";
  }

  start() {
    startFrame((condition) => {
      this.query.add(condition);
      this.changed();
      return true;
    });
    byId("live").addEventListener("click", () => this.toggleLive());
    byId("refresh").addEventListener("click", () => this.run());
    byId("copy").addEventListener("click", () => this.copyLink());
    byId("more").addEventListener("click", () => this.more());
    addEventListener("popstate", () => {
      this.query = new Query(parameters());
      this.conditions.query = this.query;
      this.run();
    });
    listen([
      { keys: ["ArrowDown", "j"], does: "next trace", press: () => moveFocus(1) },
      { keys: ["ArrowUp", "k"], does: "trace before", press: () => moveFocus(-1) },
      { keys: ["r"], does: "search again", press: () => this.run() },
      { keys: ["y"], does: "copy the link, with fixed times", press: () => this.copyLink() },
    ]);
    addEventListener("pagehide", () => {
      const shown = byId("list").childElementCount;
      history.replaceState({ scrollY, shown }, "");
    });
    this.run();
  }

  /** Called when conditions have changed. Adds them to the browser's history. */
  changed() {
    history.pushState(null, "", address("/", this.query.toAddress()));
    this.run();
  }

  /** @param {string} selected */
  select(selected) {
    this.query.selected = selected;
    this.changed();
  }

  toggleLive() {
    this.query.isLive = !this.query.isLive;
    this.changed();
  }

  copyLink() {
    const fixed = new Query(this.query.toAddress());
    if (fixed.isLive) {
      fixed.isLive = false;
      fixed.selected = "all";
      fixed.add({ name: "include", value: "dropped" });
    }
    const isMoving = ![fixed.from, fixed.to ?? fixed.from].every(isInstant);
    if (isMoving && this.receipt) {
      fixed.last = null;
      fixed.from = this.receipt.from;
      fixed.to = this.receipt.to;
    }
    fixed.selected ??= this.shownSelection;
    copy(address("/", fixed.toAddress()));
  }

  async run() {
    this.running.abort();
    this.running = new AbortController();
    const { signal } = this.running;
    const { isLive } = this.query;
    this.conditions.draw();
    byId("live").setAttribute("aria-pressed", String(isLive));
    byId("problem").textContent = "";
    byId("results").classList.add("waiting");
    byId("more").hidden = true;
    try {
      if (isLive) {
        byId("overview").hidden = true;
        hideStart();
        await follow(this.query.filter(), signal);
      } else {
        await this.survey(signal);
      }
    } catch (error) {
      if (isAbort(error)) return;
      const isPastBox = error instanceof Refusal && error.detail.field === "selected";
      if (isPastBox && this.query.selected?.includes(",")) {
        // The box is outside of the present time range.
        this.query.selected = null;
        history.replaceState(null, "", address("/", this.query.toAddress()));
        this.run();
        return;
      }
      // The page still shows the results of the previous search, dimmed.
      byId("problem").textContent = sentence(message(error));
      byId("differences").classList.remove("waiting");
    }
  }

  /**
   * Loads the list, then the heat map, then the differences, one request at a time. The node takes one sample of the
   * traces for the heat map and uses it for the later requests with the same times.
   * @param {AbortSignal} signal
   */
  async survey(signal) {
    const chosen = this.query.selected;
    // The threshold for slow traces is known only after the heat map is loaded.
    const first = chosen === "slow" ? null : await this.search(chosen ?? "failed", signal);
    const isFound = first !== null && (first.traces.length > 0 || chosen !== null);
    if (isFound) this.show(first, chosen ?? "failed");
    const query = this.query.filter();
    query.set("shared", "true");
    /** @type {Distribution} */
    const distribution = await ask(address("/v1/traces/distribution", query), { signal });
    query.delete("last");
    query.set("from", distribution.from);
    query.set("to", distribution.to);
    const slowest = distribution.traces > PAGE_TRACES ? "slow" : "all";
    const selected = chosen ?? (isFound ? "failed" : slowest);
    const isEmpty = distribution.traces === 0;
    byId("overview").hidden = isEmpty;
    if (!isEmpty) {
      this.heatMap.draw(distribution, selected);
      drawSelection(distribution, selected, (next) => this.select(next));
    }
    if (!isFound) {
      const isOver = isEmpty && first !== null;
      this.show(isOver ? first : await this.search(selected, signal, query), selected);
    }
    hideStart();
    if (isEmpty) await this.waitForFirst(signal);
    else await this.compare(selected, signal, query);
  }

  /**
   * @param {string} selected
   * @param {AbortSignal} signal
   * @param {URLSearchParams} surveyed
   */
  async compare(selected, signal, surveyed) {
    const place = byId("differences");
    if (selected === "all") {
      place.classList.remove("waiting");
      drawDifferences(null, () => {});
      this.restorePlace();
      return;
    }
    place.classList.add("waiting");
    if (!place.hasChildNodes()) fill(place, element("p", { class: "soft" }, "Comparing…"));
    this.restorePlace();
    const query = new URLSearchParams(surveyed);
    query.set("selected", selected);
    /** @type {import("../lib/types.js").Differences} */
    const answer = await ask(address("/v1/traces/differences", query), { signal });
    place.classList.remove("waiting");
    drawDifferences(answer, ({ key, value }) => {
      if (key === "service.name") this.query.add({ name: "service", value });
      else this.query.add({ name: "tag", value: `${key}:${value}` });
      this.changed();
    });
  }

  /**
   * @param {string} selected
   * @param {AbortSignal} signal
   * @param {URLSearchParams} [filter]
   * @param {string | null} [cursor]
   * @returns {Promise<SearchAnswer>}
   */
  search(selected, signal, filter = this.query.filter(), cursor = null) {
    const query = new URLSearchParams(filter);
    query.set("selected", selected);
    query.set("failures", "true");
    const restored = cursor ? 0 : Math.min(history.state?.shown ?? 0, MAX_RESTORED);
    query.set("limit", String(Math.max(PAGE_TRACES, restored)));
    if (cursor) query.set("cursor", cursor);
    return ask(address("/v1/traces/search", query), { signal });
  }

  /**
   * @param {SearchAnswer} answer
   * @param {string} selected
   */
  show(answer, selected) {
    this.shownSelection = selected;
    const longestMs = Math.max(0, ...answer.traces.map((trace) => trace.durationMs));
    const isDated = answer.receipt.from.slice(0, 10) !== new Date().toISOString().slice(0, 10);
    this.drawing = { longestMs, isLive: false, isDated };
    byId("list").classList.toggle("dated", isDated);
    fill(byId("list"), ...items(answer.traces, this.drawing));
    this.showEnd(answer);
    byId("results").classList.remove("waiting");
  }

  /** Restores the scroll position when the user navigates back from a trace. */
  restorePlace() {
    const top = history.state?.scrollY;
    if (top) scrollTo(0, top);
    history.replaceState(null, "");
  }

  /** @param {SearchAnswer} answer */
  showEnd(answer) {
    this.receipt = answer.receipt;
    this.nextCursor = answer.nextCursor;
    byId("more").hidden = answer.nextCursor === null;
    const isSample = answer.traces.some((trace) => trace.probability < 1);
    const complete = isSample
      ? "Complete. Healthy traces are a sample: their numbers are estimates."
      : "Complete.";
    const isEmpty = byId("list").childElementCount === 0;
    const none = isEmpty ? "No trace is like that. " : "";
    fill(byId("receipt"), none, ...hints(answer), missing(answer.receipt) ?? complete);
    const dropped = { name: "include", value: "dropped" };
    if (isEmpty && !this.query.has(dropped)) {
      const include = () => {
        this.query.add(dropped);
        this.changed();
      };
      const button = element("button", { type: "button" }, "Search dropped traces too");
      button.addEventListener("click", include);
      byId("receipt").append(" ", button);
    }
  }

  async more() {
    const { signal } = this.running;
    const button = byId("more");
    button.hidden = true;
    try {
      const answer = await this.search(
        this.shownSelection,
        signal,
        this.query.filter(),
        this.nextCursor,
      );
      byId("list").append(...items(answer.traces, this.drawing));
      this.showEnd(answer);
    } catch (error) {
      if (isAbort(error)) return;
      button.hidden = false;
      byId("problem").textContent = sentence(message(error));
    }
  }

  /**
   * If the node never received a trace, shows how to send one, and waits for it.
   * @param {AbortSignal} signal
   */
  async waitForFirst(signal) {
    const first = new URLSearchParams({ last: "30d", limit: "1" });
    for (let round = 0; ; round += 1) {
      /** @type {SearchAnswer} */
      const answer = await ask(address("/v1/traces/search", first), { signal });
      if (answer.traces.length > 0) break;
      if (round === 0) await drawStart();
      await pause(FIRST_TRACE_PAUSE_MS, signal);
      await untilVisible(signal);
    }
    // Refresh only if the instructions were shown.
    if (!byId("start").hidden) await this.survey(signal);
  }
}

new SearchPage().start();
