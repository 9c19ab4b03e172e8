// The table of "Group by": calls, errors and durations for each value of an attribute.

import { errorShare, errorsOf } from "../counts/columns.js";
import { byName, nameOf } from "../counts/names.js";
import { sortedTable } from "../counts/table.js";
import { address } from "../lib/address.js";
import { message } from "../lib/api.js";
import { element, fill, foreign, oneLine, prose } from "../lib/dom.js";
import { count, counted, sentence, valueText } from "../lib/format.js";
import { missing } from "../lib/receipt.js";
import { loadStyles } from "../lib/styles.js";
import { amount } from "../search/series/scale.js";
import { countGroups, having } from "./count.js";
import { pickKey } from "./picker.js";

/** @typedef {import("../counts/table.js").Column<import("./count.js").Group>} Column */

await loadStyles("counts/table.css");

/**
 * @param {HTMLElement} place
 * @param {import("./count.js").Question} question
 * @param {(key: string | null) => void} regroup
 */
export async function drawGroups(place, question, regroup) {
  if (question.signal.aborted) return;
  const button = (/** @type {string} */ text, /** @type {() => void} */ click) =>
    element("button", { type: "button", class: "action", click }, text);
  const title = element("h2", {}, "Grouped by ", foreign(oneLine(question.key)));
  const head = element(
    "div",
    { class: "grouping" },
    title,
    button("Change…", () => pickKey("Group by", regroup)),
    button("Remove", () => regroup(null)),
  );
  const body = element("div", {}, "Counting…");
  fill(place, head, body);
  try {
    const { groups, spans, field, isElsewhere, narrowing, unnamed, answers } =
      await countGroups(question);
    const subject =
      groups.length === 0
        ? "No stored span of these traces has this attribute."
        : isElsewhere &&
          "These spans lack the attribute. The figures are those of the spans that have it in the same traces.";
    const notes = new Set([
      narrowing && "This attribute has too many values, so only the most frequent are listed.",
      unnamed > 0 &&
        `The list lacks ${counted(unnamed, "frequent value")} that no query can name, such as an empty list or a very long text.`,
      // Without an estimate, the hints tell of dropped traces for which no sample stands.
      ...(answers.some(({ isEstimate }) => isEstimate)
        ? ["The figures are estimated from a sample of the traces, so a rare value may be missing."]
        : groups.length > 0
          ? answers[0].hints.map(sentence)
          : []),
      ...answers.map(({ receipt }) => missing(receipt)),
    ]);
    const href = address("/", {
      q: `${spans}${narrowing} | avg_over_time(duration) by (${field})`,
    });
    head.append(
      element("a", { href }, "Chart of the means"),
      element(
        "span",
        { class: "soft" },
        counted(groups.length, narrowing ? "listed value" : "value"),
      ),
    );
    const lists = groups.map(({ value }) => value).filter(Array.isArray);
    const search = (/** @type {unknown} */ value) => {
      const condition = having(field, value, lists);
      const q = `${spans} | { ${condition} }`;
      return condition ? address("/", { q, baseline: question.q, selected: "all" }) : undefined;
    };
    const table =
      groups.length > 0 ? sortedTable("Groups", columns(search), groups, "groups") : null;
    const note = (/** @type {string | false | null} */ text) =>
      text ? element("p", { class: "soft" }, prose(text)) : null;
    fill(body, note(subject), table, ...[...notes].map(note));
  } catch (error) {
    if (!question.signal.aborted)
      fill(body, element("p", { class: "error" }, prose(sentence(message(error)))));
  }
}

/**
 * @param {(value: unknown) => string | undefined} search
 * @returns {Column[]}
 */
function columns(search) {
  /** @type {(title: string, measure: string) => Column} */
  const duration = (title, measure) => ({
    key: title,
    title,
    value: ({ seconds }) => seconds[measure] ?? 0,
    cell: ({ seconds }) => amount(seconds[measure] ?? Number.NaN, "seconds"),
  });
  return [
    {
      key: "value",
      title: "Value",
      order: (a, b) => byName(valueText(a.value), valueText(b.value)),
      cell: ({ value }) => nameOf(valueText(value), search(value)),
    },
    {
      key: "calls",
      title: "Spans",
      value: ({ calls }) => calls,
      cell: ({ calls }) => count(calls),
    },
    { key: "errors", title: "Errors", value: errorShare, cell: errorsOf },
    duration("Mean", "avg"),
    duration("p95", "p95"),
    duration("Slowest", "max"),
  ];
}
