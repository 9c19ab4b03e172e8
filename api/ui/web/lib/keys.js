// Keyboard shortcuts of a page, and the list of them that `?` shows.

import { openDialog } from "./dialog.js";
import { byId, element } from "./dom.js";

/**
 * @typedef {object} Key
 * @property {string[]} keys as `KeyboardEvent.key` names them
 * @property {string} does the description in the list
 * @property {(event: KeyboardEvent) => void} press
 */

const SETTING = "spandrel.single-letters";

const SCROLLING = /^(Arrow|Page|Home|End)/;

/** Speech input can press letters by accident, so single-letter shortcuts can be turned off. */
function lettersAreOn() {
  return localStorage.getItem(SETTING) !== "off";
}

/** @param {Key[]} ofPage */
export function listen(ofPage) {
  /** @type {Key[]} */
  const all = [
    { keys: ["/"], does: "go to the search box", press: () => byId("find-text").focus() },
    ...ofPage,
    { keys: ["?"], does: "show this list", press: () => showKeys(all) },
  ];
  // Without letters, the list must still be reachable.
  byId("keys").addEventListener("click", () => showKeys(all));
  document.addEventListener("keydown", (event) => {
    if (event.ctrlKey || event.metaKey || event.altKey || event.defaultPrevented) return;
    if (event.target instanceof Element && event.target.closest("input, select, textarea, dialog"))
      return;
    const isButton = event.target instanceof Element && event.target.closest("button, a, summary");
    if (isButton && (event.key === "Enter" || event.key === " ")) return;
    // In the details panel these keys scroll.
    const isPanel = event.target instanceof Element && event.target.closest("#details");
    if (isPanel && SCROLLING.test(event.key)) return;
    if (event.key.length === 1 && !lettersAreOn()) return;
    const key = all.find((one) => one.keys.includes(event.key));
    if (!key) return;
    event.preventDefault();
    key.press(event);
  });
}

/** @param {Key[]} keys */
function showKeys(keys) {
  const list = element("dl");
  for (const { keys: names, does } of keys) {
    const title = element("dt");
    names.forEach((name, at) => {
      title.append(at > 0 ? " " : "", element("kbd", {}, NAMES[name] ?? name));
    });
    list.append(title, element("dd", {}, does));
  }
  const box = element("input", { type: "checkbox", id: "letters" });
  box.checked = lettersAreOn();
  box.addEventListener("change", () => localStorage.setItem(SETTING, box.checked ? "on" : "off"));
  const choice = element("label", { for: "letters" }, box, " Use single letters as shortcuts");
  openDialog("Keyboard shortcuts", list, element("p", {}, choice));
}

/** @type {Record<string, string>} */
const NAMES = {
  ArrowDown: "↓",
  ArrowUp: "↑",
  ArrowLeft: "←",
  ArrowRight: "→",
};
