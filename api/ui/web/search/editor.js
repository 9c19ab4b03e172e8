// The editor of the query. The node completes the text and finds its errors, so there is no parser here.

import { address, timeRange } from "../lib/address.js";
import { ask, isAbort, pause } from "../lib/api.js";
import { byId, element, fill, prose } from "../lib/dom.js";
import { sentence } from "../lib/format.js";
import { savedSearches } from "./saved.js";
import { Words } from "./words.js";

/** @typedef {import("../lib/types.js").Completion} Completion */
/** @typedef {import("../lib/types.js").QueryError} QueryError */

/** Delay before the node is asked, so that fast typing does not send a request for each key. */
const REST_MS = 120;

/** Offered while the editor is empty. They name no attribute, so they work with any traffic. */
const EXAMPLES = [
  ["status=error duration>500ms", "conditions need no TraceQL"],
  ["{ status = error }", "failed spans"],
  ["{ kind = client && duration > 500ms }", "slow calls"],
  ["{ kind = server } >> { status = error } | select(statusMessage)", "failures below a request"],
  ["{ kind = client } | by(name) | count() > 5", "repeated calls"],
  ["{ status = error } | rate() by (resource.service.name)", "failures a second"],
  ["{ kind = server } | quantile_over_time(duration, 0.5, 0.99)", "latency"],
  ["{ kind = server } | histogram_over_time(duration)", "spread of durations"],
  ["{ kind = server } | compare({ status = error })", "what sets failures apart"],
].map(([text, kind]) => ({ text, kind }));

const CARET_KEYS = ["ArrowLeft", "ArrowRight", "Home", "End"];

export class Editor {
  constructor() {
    this.input = /** @type {HTMLTextAreaElement} */ (byId("find-text"));
    this.words = new Words(this.input);
    this.asking = new AbortController();
    /** The text that the page knows of. */
    this.given = "";

    this.input.addEventListener("input", () => {
      this.mark(null);
      this.suggest(REST_MS);
    });
    this.input.addEventListener("keydown", (event) => {
      if (!event.isComposing && this.press(event)) event.preventDefault();
    });
    for (const event of ["focus", "click"]) {
      this.input.addEventListener(event, () => (this.input.value ? this.rest() : this.suggest(0)));
    }
    this.input.addEventListener("blur", () => this.rest());
  }

  get isEdited() {
    return this.input.value !== this.given;
  }

  /** @param {string} text */
  show(text) {
    this.rest();
    // Setting the same text would move the caret and lose what can be undone.
    if (text !== this.input.value.trim()) this.input.value = text;
    this.given = this.input.value;
    this.mark(null);
  }

  /** @returns {string | null} the text, if the user has changed it since the last call */
  takeDraft() {
    if (!this.isEdited) return null;
    // Places of errors count from the first character that is sent.
    const text = this.input.value.trim();
    if (!this.input.value.startsWith(text)) this.input.value = text;
    this.given = this.input.value;
    return text;
  }

  /**
   * Underlines an error in the mirror, an invisible copy of the text behind the editor that also gives it its height.
   * @param {QueryError | null} error
   */
  mark(error) {
    const text = this.input.value;
    const { from, to } = error ?? { from: 0, to: 0 };
    const mark = error && element("mark", {}, text.slice(from, to));
    // The blank gives an empty last line its height.
    fill(byId("mirror"), text.slice(0, from), mark, `${text.slice(to)} `);
    fill(byId("q-error"), error && prose(sentence(error.message)));
    this.input.setAttribute("aria-invalid", String(error !== null));
  }

  /** Closes the suggestions and ignores those that are on their way. */
  rest() {
    this.asking.abort();
    this.words.close();
  }

  /**
   * @param {KeyboardEvent} event
   * @returns {boolean} whether the key was used
   */
  press({ key, shiftKey, ctrlKey }) {
    const { words, input } = this;
    if (key === "Enter" || key === "Tab") return !shiftKey && words.takeActive();
    if ((key === "ArrowDown" || key === "ArrowUp") && words.take && !shiftKey) {
      words.move(key === "ArrowDown" ? 1 : -1);
      return true;
    }
    const isAtEnd = input.selectionStart === input.value.length;
    if ((key === " " && ctrlKey) || (key === "ArrowDown" && (isAtEnd || words.isOpen))) {
      this.suggest(0).then((isOpen) => isOpen && words.move(1));
      return true;
    }
    if (key === "Escape" || CARET_KEYS.includes(key)) this.rest();
    return false;
  }

  /**
   * @param {number} delayMs
   * @returns {Promise<boolean>} whether there are suggestions for the present text
   */
  async suggest(delayMs) {
    this.asking.abort();
    this.asking = new AbortController();
    const { signal } = this.asking;
    const { value: q, selectionStart: at } = this.input;
    this.words.outdate();
    if (q.trim() === "") {
      const saved = savedSearches();
      this.words.open([...saved, ...EXAMPLES], 0, (word) => {
        const search = saved.find((one) => one === word);
        if (search) return location.assign(address("/", search.values));
        this.input.value = word.text;
        this.input.form?.requestSubmit();
      });
      return true;
    }
    try {
      await pause(delayMs, signal);
      const asked = new URLSearchParams([
        ["q", q],
        ["at", String(at)],
        ...Object.entries(timeRange()),
      ]);
      /** @type {Completion} */
      const answer = await ask(address("/v1/query/complete", asked), { signal });
      signal.throwIfAborted();
      if (this.input.selectionStart === at) this.offer(answer, at);
      else this.words.close();
    } catch (error) {
      if (isAbort(error)) return false;
      // The editor works without suggestions, and running the query reports what is wrong.
      this.words.close();
    }
    return this.words.isOpen;
  }

  /**
   * @param {Completion} answer
   * @param {number} at
   */
  offer({ from, to, items, error, textIsQuery }, at) {
    const text = this.input.value;
    const left = this.leftOf(from);
    // Text that is being typed, or is still to come, is no mistake yet.
    const isPending =
      error && (error.from >= text.trimEnd().length || (error.from <= at && at <= error.to));
    if (error && !isPending && textIsQuery) this.mark(error);
    const words = items.filter((item) => item.text !== text.slice(from, to));
    this.words.open(words, left, (word) => {
      this.input.setSelectionRange(from, to);
      // Only this command leaves an insertion that can be undone. It causes an input event.
      if (document.execCommand("insertText", false, word.text)) return;
      this.input.setRangeText(word.text, from, to, "end");
      this.input.dispatchEvent(new Event("input"));
    });
  }

  /**
   * The distance of a character from the editor's left edge, in pixels.
   * @param {number} at
   */
  leftOf(at) {
    const mirror = byId("mirror");
    let rest = at;
    const walker = document.createTreeWalker(mirror, NodeFilter.SHOW_TEXT);
    for (let node = walker.nextNode(); node instanceof Text; node = walker.nextNode()) {
      if (rest < node.length) {
        const range = new Range();
        range.setStart(node, rest);
        range.setEnd(node, rest + 1);
        return range.getBoundingClientRect().left - mirror.getBoundingClientRect().left;
      }
      rest -= node.length;
    }
    return 0;
  }
}
