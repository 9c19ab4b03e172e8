// The answer to a search: the traces, when they occurred, and what they have in common.

import { whatChanged } from "../explain/link.js";
import { address, scope } from "../lib/address.js";
import { ask, isAbort, message, pause } from "../lib/api.js";
import { byId, element, fill, prose } from "../lib/dom.js";
import { dayOf, sentence, timeOfDay, ZONE } from "../lib/format.js";
import { isLinked } from "../lib/linked.js";
import { servicePage } from "../lib/links.js";
import { fromArchives, missing } from "../lib/receipt.js";
import { scopeButton } from "../lib/scope.js";
import { drawCauses } from "./causes.js";
import { drawDifferences, drawSelection } from "./differences.js";
import { HeatMap } from "./heatmap.js";
import { drawHints } from "./hints.js";
import { heading, items, listedTraces } from "./list.js";

import { searchToLimit } from "./paging.js";

/** @typedef {import("../lib/types.js").SearchAnswer} SearchAnswer */
/** @typedef {import("../lib/types.js").Distribution} Distribution */

/** Traces per page of the list. If all traces fit, the list is not limited to the slow ones. */
const PAGE_TRACES = 50;
const FIRST_TRACE_PAUSE_MS = 2000;
/** Most traces that are loaded again when the user navigates back. */
const MAX_RESTORED = 500;
export const DEFAULT_SPANS = "3";

export class Traces {
  /** @param {import("./main.js").SearchPage} page */
  constructor(page) {
    this.page = page;
    this.heatMap = new HeatMap((selected) => page.change({ selected }));
    /** @type {string | null} */
    this.nextCursor = null;
    /** @type {import("./list.js").Options} */
    this.drawing = { longestMs: 0, isLive: false, hasSpans: false, columns: [] };
    this.shownSelection = "failed";

    byId("more").addEventListener("click", () => this.more());
  }

  /** @param {AbortSignal} signal */
  async run(signal) {
    if (!this.page.query.isLive) return this.survey(signal);
    byId("overview").hidden = true;
    byId("start").hidden = true;
    const { follow } = await import("./live.js");
    return follow(this.withSpans(this.page.query.filter()), (answer) => this.note(answer), signal);
  }

  /** Without conditions every span matches, so none is listed. */
  get spansPerSet() {
    const { q, spans } = this.page.query;
    return q ? (spans ?? DEFAULT_SPANS) : "0";
  }

  /** @param {URLSearchParams} filter */
  withSpans(filter) {
    const query = new URLSearchParams(filter);
    if (this.spansPerSet !== "0") query.set("spss", this.spansPerSet);
    return query;
  }

  /** @param {SearchAnswer} answer */
  note(answer) {
    drawHints(answer, (q) => this.page.replace(q));
  }

  /**
   * Loads the list, then the heat map, then the differences, one request at a time. The node takes one sample of the
   * traces for the heat map and uses it for the later requests with the same times.
   * @param {AbortSignal} signal
   */
  async survey(signal) {
    // The overview takes its room before any answer, so that the list does not move.
    byId("overview").hidden = false;
    byId("overview").classList.add("waiting");
    for (const id of ["causes", "differences"]) fill(byId(id));
    // Few traces link to one trace, and the healthy ones are wanted too.
    const chosen = this.page.query.selected ?? (this.page.query.linkedTo ? "all" : null);
    // The threshold for slow traces is known only after the heat map is loaded.
    const first =
      chosen === "slow" || chosen === "outliers"
        ? null
        : await this.search(chosen ?? "failed", signal);
    const isFound = first !== null && (first.traces.length > 0 || chosen !== null);
    if (isFound) this.show(first, chosen ?? "failed");
    const query = this.page.query.filter();
    query.set("shared", "true");
    /** @type {Distribution} */
    const distribution = await ask(address("/v1/traces/distribution", query), { signal });
    query.delete("last");
    query.set("from", distribution.from);
    query.set("to", distribution.to);
    let selected =
      chosen ?? (isFound ? "failed" : distribution.traces > PAGE_TRACES ? "outliers" : "all");
    const isEmpty = distribution.traces === 0;
    byId("overview").hidden = isEmpty;
    byId("overview").classList.remove("waiting");
    if (!isEmpty) this.drawOverview(distribution, selected);
    // An empty heat map does not prove that nothing matches: it leaves out the traces that are kept as linked.
    if (!isFound) {
      let found = await this.search(selected, signal, query);
      if (!chosen && selected === "outliers" && found.traces.length === 0) {
        selected = "all";
        this.drawOverview(distribution, selected);
        found = await this.search(selected, signal, query);
      }
      this.show(found, selected);
    }
    byId("start").hidden = true;

    if (isEmpty) await this.waitForFirst(signal);
    this.page.changes.load(this.page.query.scoped(this.page.query.range()));
    if (!isEmpty) await this.compare(selected, signal, query, distribution);
  }

  /**
   * @param {Distribution} distribution
   * @param {string} selected
   */
  drawOverview(distribution, selected) {
    this.heatMap.draw(distribution, selected);
    drawSelection(distribution, selected, (next) => this.page.change({ selected: next }));
    const [{ q, baseline }, [from, to]] = [this.page.query, selected.split(",")];
    if (q || to) byId("choices").append(whatChanged({ q: baseline ?? q, ...(to && { from, to }) }));
  }

  /**
   * @param {string} selected
   * @param {AbortSignal} signal
   * @param {URLSearchParams} surveyed
   * @param {Distribution} distribution
   */
  async compare(selected, signal, surveyed, distribution) {
    fill(byId("causes"), element("p", { class: "soft" }, "Comparing…"));
    this.restorePlace();
    const query = new URLSearchParams(surveyed);
    query.set("selected", selected);
    query.set("parts", "true");
    const { q: own, baseline } = this.page.query;
    if (own) query.set("baseline", baseline ?? "{}");
    /** @type {import("./types.js").Differences} */
    const answer = await ask(address("/v1/traces/differences", query), { signal });
    /** @type {import("./types.js").Narrow} */
    const narrow = (q, next) => {
      this.page.query.selected = next ?? selected;
      this.page.replace(q, baseline ?? (own || null));
    };
    drawCauses(answer, distribution, selected, narrow);
    // All traces with a value are of interest if it makes them slow, and not only the slowest of them.
    drawDifferences(
      answer,
      selected,
      (q) => narrow(q, selected === "outliers" ? "all" : selected),
      // Other services may have a version or a pod of the same name.
      ({ key: groupBy, service }) =>
        service && !own && groupBy !== "service.name"
          ? location.assign(servicePage(service, { groupBy }))
          : this.page.change({ groupBy }),
    );
  }

  /**
   * @param {string} selected
   * @param {AbortSignal} signal
   * @param {URLSearchParams} [filter]
   * @param {string | null} [cursor]
   * @returns {Promise<SearchAnswer>}
   */
  search(selected, signal, filter = this.page.query.filter(), cursor = null) {
    const query = this.withSpans(filter);
    query.set("selected", selected);
    query.set("failures", "true");
    query.set("order", this.page.query.order ?? "");
    for (const key of this.page.query.columns) query.append("column", key);
    query.set("shared", "true");
    const restored = cursor ? 0 : Math.min(history.state?.shown ?? 0, MAX_RESTORED);
    query.set("limit", String(Math.max(PAGE_TRACES, restored)));
    if (cursor) query.set("cursor", cursor);
    return searchToLimit(query, signal, (found, rest) => {
      if (!cursor && found.traces.length > 0) this.show(found, selected);
      else if (!cursor) fill(byId("list"));
      byId("more").hidden = true;
      const time = `${dayOf(rest)} ${timeOfDay(rest).slice(0, 8)} ${ZONE}`;
      fill(byId("receipt"), `Searching… back to ${time} so far.`);
    });
  }

  /**
   * @param {SearchAnswer} answer
   * @param {string} selected
   */
  show(answer, selected) {
    this.shownSelection = selected;
    const longestMs = Math.max(0, ...answer.traces.map((trace) => trace.durationMs));
    const isDated = dayOf(answer.receipt.from) !== dayOf(Date.now());
    this.drawing = {
      longestMs,
      isLive: false,
      isDated,
      hasSpans: this.spansPerSet !== "0",
      columns: this.page.query.columns,
    };
    this.note(answer);
    byId("list").classList.toggle("dated", isDated);
    const focused = byId("list").querySelector("thead :focus")?.id;
    fill(
      byId("list"),
      answer.traces.length > 0 ? heading(this.page) : null,
      ...items(answer.traces, this.drawing),
    );
    document.getElementById(focused ?? "")?.focus();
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
    this.page.receipt = answer.receipt;
    this.nextCursor = answer.nextCursor;
    byId("more").hidden = answer.nextCursor === null;
    const isSample = answer.traces.some((trace) => trace.probability < 1 && !isLinked(trace));
    const [lacking, isEmpty] = [missing(answer.receipt), listedTraces().length === 0];
    const none = `No ${{ failed: "failed ", outliers: "slow " }[this.shownSelection] ?? ""}traces match in this time range.`;
    const end = isEmpty ? none : answer.nextCursor ? "" : "There are no more results.";
    const sample = isSample
      ? " Sampling has kept only some traces, so the counts are estimates."
      : "";
    fill(
      byId("receipt"),
      prose(`${answer.receipt.complete ? end : ""} ${lacking ?? ""}`.trim()),
      sample,
      fromArchives(answer.receipt),
    );
    if (isEmpty && Object.keys(scope()).length > 0)
      byId("receipt").append(" ", scopeButton("Search all environments and namespaces"));
    if (isEmpty && !this.page.query.hasDropped) {
      const include = () => {
        this.page.query.hasDropped = true;
        this.page.changed();
      };
      const button = element(
        "button",
        { type: "button", class: "action" },
        "Search dropped traces too",
      );
      button.addEventListener("click", include);
      byId("receipt").append(" ", button);
    }
  }

  async more() {
    const { signal } = this.page.running;
    const button = byId("more");
    button.hidden = true;
    try {
      const answer = await this.search(
        this.shownSelection,
        signal,
        this.page.query.filter(),
        this.nextCursor,
      );
      const added = items(answer.traces, this.drawing);
      byId("list").append(...added);
      added[0]?.querySelector("a")?.focus({ preventScroll: true });
      this.showEnd(answer);
    } catch (error) {
      if (isAbort(error)) return;
      button.hidden = false;
      fill(byId("problem"), prose(sentence(message(error))));
    }
  }

  /**
   * If the node never received a trace, shows how to send one, and waits for it.
   * @param {AbortSignal} signal
   */
  async waitForFirst(signal) {
    const first = new URLSearchParams({ last: "30d", limit: "1" });
    let hasWaited = false;
    for (;;) {
      /** @type {SearchAnswer} */
      const answer = await ask(address("/v1/traces/search", first), { signal });
      if (answer.traces.length > 0) break;
      this.page.changes.prepare(null);
      if (answer.receipt.complete && !answer.receipt.storeUnchecked)
        await (await import("./start.js")).drawStart();
      hasWaited = true;
      await pause(FIRST_TRACE_PAUSE_MS, signal);
      await (await import("./live.js")).untilVisible(signal);
    }
    if (!hasWaited) return;
    this.page.drawControls();
    await this.survey(signal);
  }
}
