// The start page: a query, and the traces or series that answer it.

import { address, here, parameters, setParameters } from "../lib/address.js";
import { ask, isAbort, isWrongQuery, message, Refusal } from "../lib/api.js";
import { copy } from "../lib/clipboard.js";
import {
  byId,
  element,
  fill,
  foreign,
  inputById,
  notify,
  offer,
  oneLine,
  prose,
} from "../lib/dom.js";
import { sentence } from "../lib/format.js";
import { startFrame } from "../lib/frame.js";
import { listen } from "../lib/keys.js";
import { offerScopes } from "../lib/scope.js";
import { Changes } from "./changes.js";
import { Editor } from "./editor.js";
import { drawHints } from "./hints.js";
import { listedTraces, moveFocus } from "./list.js";
import { isInstant, Query } from "./query.js";
import { TimeRange } from "./range.js";
import { canSave, isSaved, toggleSaved } from "./saved.js";

import { DEFAULT_SPANS, Traces } from "./traces.js";

const SPANS = [
  ["0", "none"],
  ["1", "1"],
  ["3", "3"],
  ["20", "20"],
];
const STEPS = [["", "automatic"], ...["10s", "1m", "5m", "1h"].map((step) => [step, step])];

const NO_QUERY = { q: "", isSeries: false, isComparison: false };

export class SearchPage {
  constructor() {
    this.query = new Query(parameters());
    this.editor = new Editor();
    this.range = new TimeRange(this.query, () => this.changed());
    this.traces = new Traces(this);
    this.changes = new Changes();
    this.running = new AbortController();
    /** @type {import("../lib/types.js").Receipt | null} */
    this.receipt = null;
    /** The last query that the node has read, and what it asks for. */
    this.known = NO_QUERY;
    /** Text from the editor that may be no TraceQL, until the node has said so. */
    this.draft = "";
  }

  start() {
    startFrame(() => this.changed());
    offerScopes();
    byId("group").addEventListener("click", async () => {
      const { pickKey } = await import("../groups/picker.js");
      pickKey("Group by", (key) => this.change({ groupBy: key }));
    });
    byId("save").addEventListener("click", () => {
      toggleSaved();
      this.drawControls();
      if (isSaved())
        notify("The search is saved in this browser. Click into the empty search box to find it.");
    });
    this.onChange("live", "click", () => {
      this.query.isLive = !this.query.isLive;
    });
    this.onChange("dropped", "change", () => {
      this.query.hasDropped = inputById("dropped").checked;
    });
    this.onChange("unlink", "click", () => {
      this.query.linkedTo = null;
      byId("group").focus();
    });
    this.onChange("spans", "change", () => {
      this.query.spans = inputById("spans").value;
    });
    this.onChange("step", "change", () => {
      this.query.step = inputById("step").value;
    });
    byId("clear").addEventListener("click", () => {
      this.replace("");
      byId("group").focus();
    });
    byId("refresh").addEventListener("click", () => this.refresh());
    byId("copy").addEventListener("click", () => this.copyLink());
    addEventListener("popstate", () => {
      this.query = new Query(parameters());
      this.run();
    });
    listen([
      { keys: ["e"], does: "edit the query", press: () => byId("find-text").focus() },
      { keys: ["ArrowDown", "j"], does: "next trace", press: () => moveFocus(1) },
      { keys: ["ArrowUp", "k"], does: "previous trace", press: () => moveFocus(-1) },
      { keys: ["r"], does: "search again", press: () => this.refresh() },
      { keys: ["y"], does: "copy the link, with fixed times", press: () => this.copyLink() },
    ]);
    addEventListener("pagehide", () => {
      const shown = listedTraces().length;
      history.replaceState({ scrollY, shown }, "");
    });
    this.run();
    // All parts have their room now.
    byId("filters").parentElement?.removeAttribute("hidden");
  }

  /**
   * @param {string} id of a control
   * @param {string} event
   * @param {() => void} change
   */
  onChange(id, event, change) {
    byId(id).addEventListener(event, () => {
      change();
      this.changed();
    });
  }

  /** Runs the query with what is in the editor, and adds it to the browser's history if it is another. */
  changed() {
    this.takeDraft();
    const shown = new Query(parameters()).toAddress();
    const next = this.query.toAddress();
    if (String(next) !== String(shown)) history.pushState(null, "", here(next));
    this.run();
  }

  refresh() {
    this.changes.prepare(null);
    this.changed();
  }

  /** @param {Partial<Query>} changes */
  change(changes) {
    Object.assign(this.query, changes);
    this.changed();
  }

  takeDraft() {
    const text = this.editor.takeDraft();
    if (text === null) return;
    this.query.baseline = null;
    // Words and conditions that are typed after a query narrow it.
    const { q } = this.known;
    const further = /[})]$/.test(q) && text.startsWith(q) ? text.slice(q.length).trim() : "";
    if (/^(?!(with|by)\s*\()[\p{L}\d"]/u.test(further)) {
      this.query.replace(q);
      this.query.added.push({ name: "text", value: further });
    } else {
      this.query.replace(text);
      this.draft = text;
    }
  }

  /**
   * Turns a draft that is no whole query into a condition, which the node reads as typed text.
   * @param {AbortSignal} signal
   */
  async readDraft(signal) {
    const { query, draft } = this;
    if (!draft || query.q !== draft) return;
    /** @type {import("../lib/types.js").Completion} */
    const answer = await ask(address("/v1/query/complete", { q: draft, at: "0" }), { signal });
    signal.throwIfAborted();
    this.draft = "";
    if (answer.textIsQuery) return;
    query.q = "";
    query.added.unshift({ name: "text", value: draft });
    history.replaceState(history.state, "", here(query.toAddress()));
  }

  /**
   * @param {string} q
   * @param {string | null} [baseline]
   */
  replace(q, baseline = null) {
    this.editor.show(q);
    this.query.replace(q);
    this.change({ baseline });
  }

  copyLink() {
    const fixed = new Query(this.query.toAddress());
    if (fixed.isLive) {
      fixed.isLive = false;
      fixed.selected = "all";
      fixed.hasDropped = true;
    }
    const isMoving = ![fixed.from, fixed.to ?? fixed.from].every(isInstant);
    if (isMoving && this.receipt) {
      fixed.last = null;
      fixed.from = this.receipt.from;
      fixed.to = this.receipt.to;
    }
    if (!this.known.isSeries) fixed.selected ??= this.traces.shownSelection;
    copy(here(fixed.toAddress()));
  }

  async run() {
    this.running.abort();
    this.running = new AbortController();
    const { signal } = this.running;
    this.editor.show(this.query.q);
    this.drawControls();
    byId("problem").textContent = "";
    for (const id of ["results", "series"]) byId(id).classList.add("waiting");
    byId("more").hidden = true;
    try {
      await this.readDraft(signal);
      await this.read(signal);
      this.drawControls();
      this.drawGroups(signal);
      await (this.known.isSeries ? this.runSeries(signal) : this.traces.run(signal));
    } catch (error) {
      if (!isAbort(error) && !signal.aborted) this.fail(error);
    }
  }

  /**
   * Lets the node join all conditions into one query, and say whether it asks for traces or series.
   * @param {AbortSignal} signal
   */
  async read(signal) {
    const { query } = this;
    const isJoined = query.added.length === 0;
    if (isJoined && !query.q) this.known = NO_QUERY;
    if (isJoined && query.q === this.known.q) return;
    /** @type {import("../lib/types.js").Reading} */
    const reading = await ask(address("/v1/query/read", query.conditions()), { signal });
    if (reading.traceId) {
      location.replace(address(`/trace/${reading.traceId}`));
      throw new DOMException("The page is left.", "AbortError");
    }
    // A query that the user wrote keeps its spelling.
    if (!isJoined) {
      query.replace(reading.query);
      history.replaceState(history.state, "", here(query.toAddress()));
      if (!this.editor.isEdited) this.editor.show(query.q);
    }
    const isComparison = reading.isComparison === true;
    this.known = { q: query.q, isSeries: reading.kind === "series", isComparison };
    if (this.known.isSeries && query.isLive) {
      query.isLive = false;
      setParameters({ live: null });
    }
  }

  drawControls() {
    const { query } = this;
    const { isSeries } = this.known;
    this.range.draw(query);
    const isFirstPage = !(
      query.q ||
      query.added.length > 0 ||
      query.linkedTo ||
      query.isLive ||
      query.groupBy
    );
    this.changes.prepare(isFirstPage ? query.scoped(query.range()) : null);
    if (!query.q && !query.isLive) byId("overview").hidden = false;
    byId("save").hidden = !canSave();
    byId("save").textContent = isSaved() ? "Forget this search" : "Save this search";
    byId("groups").hidden = isSeries || !query.groupBy;
    byId("clear").hidden = !query.q && query.added.length === 0;
    byId("live").setAttribute("aria-pressed", String(query.isLive));
    inputById("dropped").checked = query.hasDropped;
    offer("spans", SPANS, query.spans ?? DEFAULT_SPANS);
    offer("step", STEPS, query.step ?? "");
    for (const id of ["live", "with-dropped", "group", "results"]) byId(id).hidden = isSeries;
    byId("series").hidden = !isSeries;
    byId("with-step").hidden = !isSeries || this.known.isComparison;
    byId("with-spans").hidden = isSeries || !query.q;
    byId("with-link").hidden = isSeries || !query.linkedTo;
    if (query.linkedTo) {
      const href = address(`/trace/${encodeURIComponent(query.linkedTo)}`);
      fill(byId("linked-to"), element("a", { href }, foreign(oneLine(query.linkedTo))));
    }
  }

  /** @param {AbortSignal} signal */
  async drawGroups(signal) {
    const { q, groupBy: key } = this.query;
    if (!key || this.known.isSeries) return;
    const { drawGroups } = await import("../groups/table.js");
    drawGroups(byId("groups"), { q, key, range: this.query.range(), signal }, (groupBy) =>
      this.change({ groupBy }),
    );
  }

  /** @param {AbortSignal} signal */
  async runSeries(signal) {
    byId("overview").hidden = true;
    fill(byId("list"));
    fill(byId("receipt"), "Searching…");
    byId("start").hidden = true;
    const place = byId("series");
    if (!place.hasChildNodes()) fill(place, element("p", { class: "soft" }, "Counting…"));
    const asked = this.query.scoped();
    // A comparison is shown for the whole range, so samples of each step would only make its answer larger.
    if (this.known.isComparison) asked.set("instant", "true");
    else if (this.query.step) asked.set("step", this.query.step);
    /** @type {Promise<import("../lib/types.js").SeriesAnswer>} */
    const asking = ask(address("/v1/query/series", asked), { signal });
    // Most visits draw no series, so that code is loaded only now.
    const [answer, { drawSeries }] = await Promise.all([asking, import("./series/view.js")]);
    signal.throwIfAborted();
    this.receipt = answer.receipt;
    drawHints(answer, (q) => this.replace(q));
    drawSeries(place, answer, (range) => {
      this.query.setRange(range);
      this.changed();
    });
    place.classList.remove("waiting");
  }

  /** @param {unknown} error */
  fail(error) {
    const isPastBox = error instanceof Refusal && error.detail.field === "selected";
    if (isPastBox && this.query.selected?.includes(",")) {
      // The box is outside of the present time range.
      this.query.selected = null;
      history.replaceState(null, "", here(this.query.toAddress()));
      this.run();
      return;
    }
    const isMarked = isWrongQuery(error) && error.detail.field === "q" && !this.editor.isEdited;
    if (isMarked) this.editor.mark(error.detail);
    else fill(byId("problem"), prose(sentence(message(error))));
    if (!this.changes.asked) this.changes.prepare(null);
    fill(byId("causes"));
    if (byId("overview").classList.contains("waiting")) byId("overview").hidden = true;
    // The list is done if only the heat map or the differences failed. Else what is shown answers another query.
    if (!byId("results").classList.contains("waiting")) return;
    for (const id of ["list", "receipt", "series"]) fill(byId(id));
    drawHints({}, () => {});
    byId("overview").hidden = true;
  }
}

new SearchPage().start();
