// The parts that the heat map, causes and differences share.

import { element } from "../lib/dom.js";
import { about, count, counted } from "../lib/format.js";

/** Fewer traces give no estimate, and rule out no difference. */
export const ENOUGH_TRACES = 30;

/**
 * The numbers of all and of failed traces as texts. `tooFew` is the sentence that must replace them, if any.
 * @param {import("../lib/types.js").Distribution} distribution
 */
export function totals({ traces, failed, isEstimate, effectiveTraces = Infinity, readShare }) {
  if (!isEstimate) return { total: counted(traces, "trace"), failures: count(failed) };
  const tooFew = `Too few traces were ${readShare ? "examined" : "sampled"} to estimate their number`;
  return {
    total: `about ${about(traces)} traces`,
    failures: `about ${about(failed)}`,
    tooFew: effectiveTraces < ENOUGH_TRACES ? tooFew : null,
  };
}

/**
 * The name of a finding. With a query it is a button that shows its traces.
 * @param {string | null | undefined} query
 * @param {(query: string) => void} narrow
 * @param {string} title the whole text, of which the name may show only a part
 * @param {...import("../lib/dom.js").Child} children
 */
export function finding(query, narrow, title, ...children) {
  const text = element("span", { class: "finding", title }, ...children);
  if (!query) return text;
  return element("button", { type: "button", class: "action", click: () => narrow(query) }, text);
}

/**
 * Hides rows, and returns the button that shows and hides them again; `null` without rows.
 * @param {HTMLElement[]} rows
 * @param {string} word
 */
export function folding(rows, word) {
  if (rows.length === 0) return null;
  const button = element("button", { type: "button", class: "action fold" });
  let isOpen = true;
  const toggle = () => {
    isOpen = !isOpen;
    for (const row of rows) row.hidden = !isOpen;
    button.setAttribute("aria-expanded", String(isOpen));
    button.textContent = `${isOpen ? "−" : "+"}${count(rows.length)} ${word}`;
  };
  toggle();
  button.addEventListener("click", toggle);
  return button;
}
