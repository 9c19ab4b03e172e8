// The start page: a query, and the traces or series that answer it.

import { address, parameters, setParameters } from "../lib/address.js";
import { ask, isAbort, isWrongQuery, message, Refusal } from "../lib/api.js";
import { copy } from "../lib/clipboard.js";
import { byId, element, fill, foreign, inputById, offer, oneLine } from "../lib/dom.js";
import { sentence } from "../lib/format.js";
import { startFrame } from "../lib/frame.js";
import { listen } from "../lib/keys.js";
import { Adding } from "./adding.js";
import { Editor } from "./editor.js";
import { drawHints } from "./hints.js";
import { moveFocus } from "./list.js";
import { isInstant, Query } from "./query.js";
import { TimeRange } from "./range.js";
import { hideStart } from "./start.js";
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
    this.editor = new Editor(
      () => this.changed(),
      () => this.query.range(),
    );
    this.range = new TimeRange(this.query, () => this.changed());
    this.traces = new Traces(this);
    this.adding = new Adding(
      (condition) => this.add(condition),
      () => this.traces.services,
    );
    this.running = new AbortController();
    /** @type {import("../lib/types.js").Receipt | null} */
    this.receipt = null;
    /** The last query that the node has read, and what it asks for. */
    this.known = NO_QUERY;
    /** Text from the editor that may be no TraceQL, until the node has said so. */
    this.draft = "";
  }

  start() {
    startFrame((text, q, isWhole) => this.find(text, q, isWhole));
    this.onChange("live", "click", () => {
      this.query.isLive = !this.query.isLive;
    });
    this.onChange("dropped", "change", () => {
      this.query.hasDropped = inputById("dropped").checked;
    });
    this.onChange("unlink", "click", () => {
      this.query.linkedTo = null;
      byId("add").focus();
    });
    this.onChange("spans", "change", () => {
      this.query.spans = inputById("spans").value;
    });
    this.onChange("step", "change", () => {
      this.query.step = inputById("step").value;
    });
    byId("clear").addEventListener("click", () => {
      this.replace("");
      byId("add").focus();
    });
    byId("refresh").addEventListener("click", () => this.changed());
    byId("copy").addEventListener("click", () => this.copyLink());
    addEventListener("popstate", () => {
      this.query = new Query(parameters());
      this.run();
    });
    listen([
      { keys: ["e"], does: "edit the query", press: () => byId("q").focus() },
      { keys: ["ArrowDown", "j"], does: "next trace", press: () => moveFocus(1) },
      { keys: ["ArrowUp", "k"], does: "trace before", press: () => moveFocus(-1) },
      { keys: ["r"], does: "search again", press: () => this.changed() },
      { keys: ["y"], does: "copy the link, with fixed times", press: () => this.copyLink() },
    ]);
    addEventListener("pagehide", () => {
      const shown = byId("list").childElementCount;
      history.replaceState({ scrollY, shown }, "");
    });
    this.run();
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
    if (String(next) !== String(shown)) history.pushState(null, "", address("/", next));
    this.run();
  }

  takeDraft() {
    const text = this.editor.takeDraft();
    if (text === null) return;
    this.query.replace(text);
    this.draft = text;
  }

  /**
   * Turns a draft that is no whole query into a condition, which the node reads like the text of the search box.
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
    history.replaceState(history.state, "", address("/", query.toAddress()));
  }

  /** @param {import("./query.js").Condition} condition */
  add(condition) {
    // A condition that the node has refused would spoil each later one.
    if (byId("problem").textContent) this.query.added = [];
    this.takeDraft();
    this.query.added.push(condition);
    this.changed();
  }

  /** @param {string} q */
  replace(q) {
    this.editor.show(q);
    this.query.replace(q);
    this.changed();
  }

  /** @type {import("../lib/finder.js").Search} */
  find(text, q, isWhole) {
    const narrows = this.query.q && !this.known.isSeries && !isWhole;
    if (narrows) this.add({ name: "text", value: text });
    else this.replace(q);
  }

  /** @param {string} selected */
  select(selected) {
    this.query.selected = selected;
    this.changed();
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
    copy(address("/", fixed.toAddress()));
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
      history.replaceState(history.state, "", address("/", query.toAddress()));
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
    byId("clear").hidden = !query.q && query.added.length === 0;
    byId("live").setAttribute("aria-pressed", String(query.isLive));
    inputById("dropped").checked = query.hasDropped;
    offer("spans", SPANS, query.spans ?? DEFAULT_SPANS);
    offer("step", STEPS, query.step ?? "");
    for (const id of ["live", "with-dropped", "results"]) byId(id).hidden = isSeries;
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
  async runSeries(signal) {
    byId("overview").hidden = true;
    fill(byId("list"));
    fill(byId("receipt"), "Searching…");
    hideStart();
    const place = byId("series");
    if (!place.hasChildNodes()) fill(place, element("p", { class: "soft" }, "Counting…"));
    const asked = this.query.conditions();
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
      history.replaceState(null, "", address("/", this.query.toAddress()));
      this.run();
      return;
    }
    const isMarked = isWrongQuery(error) && error.detail.field === "q" && !this.editor.isEdited;
    if (isMarked) this.editor.mark(error.detail);
    else byId("problem").textContent = sentence(message(error));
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
