// The result of a dry run: first the losses, then the policy in force and the draft side by side.

import { address } from "../lib/address.js";
import { element, foreign, oneLine, prose } from "../lib/dom.js";
import { count, counted, sentence, size, stepText, timeAndAge } from "../lib/format.js";
import { missing } from "../lib/receipt.js";
import { examples, table } from "./table.js";

/** @typedef {{ traces: number, bytes: number, bytesPerDay: number, diskBytesPerDay: number | null }} Volume */
/** @typedef {{ traces: number, examples: string[] }} Changed */

/**
 * @typedef {object} DryRun
 * @property {{ from: string, to: string, seconds: number }} window
 * @property {number} traces
 * @property {Volume} current
 * @property {Volume} tried
 * @property {{ policy: string, keptTraces: number, droppedTraces: number, bytesPerDay: number }[]} policies
 * @property {Changed} gained
 * @property {Changed} lost
 * @property {Changed} lostErrors
 * @property {{ service: string, operation: string, traces: number }[]} lostOperations
 * @property {string[]} [warnings] probable mistakes in the file
 * @property {string[]} notes they also say that daily figures extrapolate the window
 * @property {import("../lib/types.js").Receipt} receipt
 */

/** The most lost operations that a response lists. */
const MAX_OPERATIONS = 100;
/** The window counts arrivals, but a search counts starts, which come earlier. */
const SEARCH_MARGIN_MS = 300_000;

/**
 * @param {DryRun} answer
 * @param {string | null} tenant named if the cluster has others
 */
export function result(answer, tenant) {
  const { window, traces, receipt, warnings = [] } = answer;
  const length = stepText(Math.max(1, Math.round(window.seconds)) * 1000);
  const whose = tenant ? ` of tenant “${tenant}”` : "";
  const compared = `Compared ${counted(traces, "trace")}${whose} from the ${length} before ${timeAndAge(window.to, Date.now())}.`;
  const gap = missing(receipt);
  const head = [
    element("p", {}, compared, gap ? null : " Complete."),
    gap ? element("p", { class: "error" }, gap, " More may be lost than is shown.") : null,
    tenant ? element("p", {}, "The file also applies to the other tenants: try it on each.") : null,
    ...warnings.map((text) => element("p", { class: "error" }, prose(sentence(text)))),
  ];
  const notes = answer.notes.map((note) => element("p", { class: "soft" }, prose(sentence(note))));
  if (traces === 0) {
    const valid = "The file is valid, but without traces its effect is unknown.";
    return [...head, element("p", {}, valid), ...notes];
  }
  return [
    ...head,
    element("h4", {}, "Losses"),
    changed("Lost failed traces", answer.lostErrors, "failed trace", "lost", true),
    operations(answer),
    changed("Lost traces", answer.lost, "trace", "lost in all"),
    element("h4", {}, "Current and tried"),
    volumes(answer),
    ...notes,
    changed("Gained traces", answer.gained, "trace", "gained"),
    element("h4", {}, "The policies of the draft"),
    policies(answer),
  ];
}

/**
 * @param {string} label
 * @param {Changed} traces
 * @param {string} noun
 * @param {string} fate
 * @param {boolean} [isGrave]
 */
function changed(label, { traces, examples: ids }, noun, fate, isGrave = false) {
  if (traces === 0) return element("p", {}, `No ${noun} would be ${fate.split(" ")[0]}.`);
  const text = `${counted(traces, noun)} would be ${fate}${ids.length < traces ? ", such as" : ""}:`;
  return element(
    "div",
    { role: "group", "aria-label": label },
    element("p", {}, isGrave ? element("b", { class: "error" }, text) : text),
    examples(ids),
  );
}

/** @param {DryRun} answer */
function operations({ lostOperations: lost, window }) {
  if (lost.length === 0) return element("p", {}, "No operation would lose all its traces.");
  const from = new Date(Date.parse(window.from) - SEARCH_MARGIN_MS).toISOString();
  const rows = lost.map(({ service, operation, traces }) => {
    const search = address("/", { service, operation, from, to: window.to, selected: "all" });
    return [
      [foreign(oneLine(service)), " ", foreign(oneLine(operation))],
      count(traces),
      element("a", { href: search }, "search"),
    ];
  });
  const number = `${lost.length < MAX_OPERATIONS ? "" : "At least "}${counted(lost.length, "operation")}`;
  return element(
    "div",
    {},
    element("p", {}, element("b", { class: "error" }, `${number} would have no trace left:`)),
    table("Lost operations", ["Operation", "Traces now", "Examples"], rows, 1),
  );
}

/** @param {DryRun} answer */
function volumes({ current, tried }) {
  /** @type {[string, keyof Volume, (amount: number) => string][]} */
  const figures = [
    ["Kept traces", "traces", count],
    ["Kept bytes", "bytes", size],
    ["Bytes a day", "bytesPerDay", size],
    ["Disk a day, one copy", "diskBytesPerDay", size],
  ];
  const rows = figures.map(([title, field, text]) => {
    const [now, then] = [current[field], tried[field]];
    if (now === null || then === null) return [title, "unknown", "unknown", ""];
    const change = `${then < now ? "−" : "+"}${text(Math.abs(then - now))}`;
    return [title, text(now), text(then), then === now ? "none" : change];
  });
  return table("Current and tried", ["Figure", "Current", "Tried", "Change"], rows);
}

/** @param {DryRun} answer */
function policies(answer) {
  const rows = answer.policies.map((one) => [
    foreign(oneLine(one.policy)),
    count(one.keptTraces),
    count(one.droppedTraces),
    size(one.bytesPerDay),
  ]);
  return table("The policies of the draft", ["Policy", "Keeps", "Drops", "Bytes a day"], rows);
}
