// Text search in the spans of the trace.

import { address, parameters, setParameters } from "../lib/address.js";
import { ask, isAbort, message } from "../lib/api.js";
import { byId, fill, inputById, prose } from "../lib/dom.js";
import { count } from "../lib/format.js";

export class Finding {
  /**
   * @param {string} traceId
   * @param {{ next: (rows: number[]) => void, redraw: () => void }} page
   */
  constructor(traceId, page) {
    this.traceId = traceId;
    this.page = page;
    /** @type {import("./outline.js").Outline | null} */
    this.outline = null;
    /** @type {Set<number>} */
    this.hits = new Set();
    this.field = inputById("search");
    this.text = parameters().get("find") ?? "";
    this.field.value = this.text;
    this.field.form?.addEventListener("submit", (event) => {
      event.preventDefault();
      // Pressing Enter again selects the next match.
      if (this.field.value === this.text && this.hits.size > 0) this.page.next([...this.hits]);
      else this.find(this.field.value, true);
    });
    this.field.addEventListener("search", () => {
      if (this.field.value === "") this.find("", false);
    });
  }

  /** @param {import("./outline.js").Outline} outline */
  show(outline) {
    this.outline = outline;
    if (this.text) this.find(this.text, false);
  }

  /**
   * @param {string} text
   * @param {boolean} moves whether to select the first match
   */
  async find(text, moves) {
    const place = byId("hits");
    this.text = text;
    setParameters({ find: text || null });
    if (!text) {
      this.hits = new Set();
      place.textContent = "";
      this.page.redraw();
      return;
    }
    place.textContent = "Searching…";
    try {
      /** @type {import("../lib/types.js").FoundSpans} */
      const answer = await ask(address(`/v1/traces/${this.traceId}/find`, { text }));
      if (!this.outline || text !== this.text) return;
      this.hits = rowsOf(answer, this.outline);
      place.textContent = this.hits.size === 0 ? "Not found" : `${count(this.hits.size)} found`;
      if (moves) this.page.next([...this.hits]);
      this.page.redraw();
    } catch (error) {
      if (!isAbort(error)) fill(place, prose(message(error)));
    }
  }
}

/**
 * @param {import("../lib/types.js").FoundSpans} found
 * @param {import("./outline.js").Outline} outline
 */
function rowsOf({ spans, kinds }, outline) {
  const wanted = new Set(spans.map((id, at) => `${id} ${kinds[at]}`));
  /** @type {Set<number>} */
  const rows = new Set();
  for (let row = 0; row < outline.length; row += 1) {
    if (wanted.has(`${outline.id(row)} ${outline.kind[row]}`)) rows.add(row);
  }
  return rows;
}
