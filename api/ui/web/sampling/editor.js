// The text of the policy file, with line numbers and the place of an error.

import { message, Refusal } from "../lib/api.js";
import { byId, element, fill, visible } from "../lib/dom.js";
import { failure } from "./table.js";

const [MIN_ROWS, MAX_ROWS] = [8, 28];
/** The characters that are quoted on each side of an error. */
const QUOTED = 120;

export class Editor {
  /** @param {() => void} changed called after each edit by the user */
  constructor(changed) {
    this.input = /** @type {HTMLTextAreaElement} */ (byId("file"));
    this.input.addEventListener("input", () => {
      this.clearFault();
      changed();
    });
    this.input.addEventListener("scroll", () => {
      byId("lines").scrollTop = this.input.scrollTop;
    });
  }

  get text() {
    return this.input.value;
  }

  set text(text) {
    this.input.value = text;
    this.clearFault();
  }

  clearFault() {
    fill(byId("fault"));
    this.input.removeAttribute("aria-invalid");
    this.drawLines(0);
  }

  /** @param {number} faulty the line to mark, from 1 */
  drawLines(faulty) {
    const numbers = this.text.split("\n").map((_, at) => `${at + 1}\n`);
    this.input.rows = Math.min(MAX_ROWS, Math.max(MIN_ROWS, numbers.length + 1));
    const mark = faulty > 0 ? element("mark", {}, numbers[faulty - 1]) : null;
    const before = numbers.slice(0, Math.max(0, faulty - 1));
    fill(byId("lines"), before.join(""), mark, numbers.slice(faulty).join(""));
    byId("lines").scrollTop = this.input.scrollTop;
  }

  /**
   * Shows a refusal, and puts the cursor at the place that it names.
   * @param {unknown} error
   * @param {string} sent the text that was refused; a place means nothing in another one
   */
  showFault(error, sent) {
    fill(byId("fault"), failure(error));
    const isInvalid = error instanceof Refusal && error.status === 400;
    const place = message(error).match(/(?:^|: )line (\d+)(?:, column (\d+))?/);
    if (!isInvalid || !place || sent !== this.text) return;
    const lines = sent.split("\n");
    const line = Math.max(1, Math.min(Number(place[1]), lines.length));
    // The node counts characters, and the cursor counts units of UTF-16.
    const characters = [...lines[line - 1]];
    const column = Math.max(0, Number(place[2] ?? 1) - 1);
    const quoted = characters.slice(Math.max(0, column - QUOTED), column + QUOTED).join("");
    if (quoted.trim()) byId("fault").append(element("pre", {}, visible(quoted)));
    const cursor = [...lines.slice(0, line - 1), characters.slice(0, column).join("")].join("\n");
    this.input.setAttribute("aria-invalid", "true");
    this.input.focus();
    this.input.setSelectionRange(cursor.length, cursor.length);
    const lineHeight = Number.parseFloat(getComputedStyle(this.input).lineHeight);
    this.input.scrollTop = line * lineHeight - this.input.clientHeight / 2;
    this.drawLines(line);
  }
}
