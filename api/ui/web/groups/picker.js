// A dialog in which the user chooses the key of an attribute.

import { address, timeRange } from "../lib/address.js";
import { ask } from "../lib/api.js";
import { openDialog } from "../lib/dialog.js";
import { element, fill, foreign, oneLine } from "../lib/dom.js";
import { loadStyles } from "../lib/styles.js";

/** These keys come first. */
const USUAL =
  /^(service\.version|k8s\.pod\.name|host\.name|graphql\.operation\.name)$|customer|tenant|zone|region/;
const SHOWN_KEYS = 200;

await loadStyles("groups/groups.css");

/**
 * @param {string} title
 * @param {(key: string) => void} take
 */
export async function pickKey(title, take) {
  /** @type {string[]} */
  let keys = [];
  const draw = () => {
    // TraceQL writes a scope before the key.
    const text = field.value.trim();
    const typed = keys.includes(text) ? text : text.replace(/^(span|resource)?\./, "");
    const fitting = keys.filter((key) => key.toLowerCase().includes(typed.toLowerCase()));
    // The list may lack a rare key.
    const offered =
      typed && (fitting.length === 0 || keys.includes(typed)) ? [typed, ...fitting] : fitting;
    fill(list, ...[...new Set(offered)].slice(0, SHOWN_KEYS).map(button));
  };
  const button = (/** @type {string} */ key) => {
    const click = () => {
      list.closest("dialog")?.close();
      take(key);
    };
    return element("button", { type: "button", class: "action", click }, foreign(oneLine(key)));
  };
  const list = element("div", { class: "picker" });
  const field = element("input", {
    "aria-label": "Attribute",
    placeholder: "Find an attribute",
    input: draw,
  });
  field.addEventListener("keydown", (event) => {
    if (event.key !== "Enter") return;
    event.preventDefault();
    list.querySelector("button")?.click();
  });
  openDialog(title, field, list);
  /** @type {import("../lib/types.js").Schemas["TagsResponse"] | null} */
  const answer = await ask(address("/v1/tags", timeRange())).catch(() => null);
  keys = (answer?.tags ?? [])
    .filter(({ scope }) => scope === "span" || scope === "resource")
    .map(({ key }) => key);
  keys.sort((a, b) => Number(USUAL.test(b)) - Number(USUAL.test(a)));
  draw();
}
