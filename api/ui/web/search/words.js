// The list of suggestions below the editor. The focus stays in the editor, which names the active one.

import { byId, element, fill, foreign, oneLine } from "../lib/dom.js";
import { counted } from "../lib/format.js";

/** @typedef {{ text: string, kind: string }} Word */

export class Words {
  /** @param {HTMLTextAreaElement} input */
  constructor(input) {
    this.input = input;
    this.list = byId("words");
    /** @type {Word[]} */
    this.words = [];
    this.active = -1;
    /**
     * Inserts a word; `null` if the words are not for the present text.
     * @type {((word: Word) => void) | null}
     */
    this.take = null;
    // A click must not move the focus, which would close the list.
    this.list.addEventListener("mousedown", (event) => event.preventDefault());
  }

  get isOpen() {
    return !this.list.hidden;
  }

  /**
   * @param {Word[]} words
   * @param {number} left pixels from the editor's edge
   * @param {(word: Word) => void} take
   */
  open(words, left, take) {
    this.close();
    if (words.length === 0) return;
    this.words = words;
    this.take = take;
    const options = words.map((word, at) =>
      element(
        "div",
        {
          id: `word-${at}`,
          role: "option",
          "aria-selected": "false",
          click: () => this.take?.(word),
        },
        element("code", {}, foreign(oneLine(word.text))),
        " ",
        element("span", { class: "soft" }, word.kind),
      ),
    );
    fill(this.list, ...options);
    this.list.hidden = false;
    this.list.scrollTop = 0;
    this.list.style.left = "0";
    const room = this.input.offsetWidth - this.list.offsetWidth;
    this.list.style.left = `${Math.max(0, Math.min(left, room))}px`;

    byId("words-count").textContent = counted(words.length, "suggestion");
  }

  /** Disables the words but leaves them visible, so that the list does not flicker with each key. */
  outdate() {
    this.take = null;
    this.activate(-1);
  }

  close() {
    this.outdate();
    this.list.hidden = true;

    byId("words-count").textContent = "";
  }

  /** @param {1 | -1} by */
  move(by) {
    const { length } = this.words;
    this.activate(this.active < 0 && by < 0 ? length - 1 : (this.active + by + length) % length);
  }

  /** @param {number} at -1 for none */
  activate(at) {
    this.list.children[this.active]?.setAttribute("aria-selected", "false");
    this.active = at;
    const option = this.list.children[at];
    option?.setAttribute("aria-selected", "true");
    option?.scrollIntoView({ block: "nearest" });
    if (option) this.input.setAttribute("aria-activedescendant", option.id);
    else this.input.removeAttribute("aria-activedescendant");
  }

  /** @returns {boolean} whether a word was active */
  takeActive() {
    if (this.active < 0 || !this.take) return false;
    this.take(this.words[this.active]);
    return true;
  }
}
