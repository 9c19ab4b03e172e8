// The tables of statements, outside calls, calls of language models and callers, by their total time.

import { errorShare, errorsOf, millis } from "../counts/columns.js";
import { sortedTable } from "../counts/table.js";
import { address } from "../lib/address.js";
import { element, foreign, oneLine } from "../lib/dom.js";
import { about, count, counted } from "../lib/format.js";
import { placeLinks, serviceLink } from "../lib/links.js";
import { spanAddress } from "../lib/span.js";

/** @typedef {import("../lib/types.js").Schemas["CallGroup"]} Group */
/** @typedef {import("../counts/table.js").Column<Group>} Column */

const KINDS = [
  ["statement", "Database statements", "Statement"],
  ["outside", "Outside calls", "Request"],
  ["model", "Language models", "Model"],
  ["caller", "Callers", "Request"],
];
/** A mean is marked if it has grown by this factor and by a millisecond, with so many traces on each side. */
const [SLOWER, LEAST_TRACES] = [1.5, 10];

const mean = (/** @type {Group["before"]} */ side) => (side ? side.totalMs / side.calls : 0);

/**
 * @param {Group[]} groups
 * @param {import("../explain/types.js").Period} period
 */
export function callTables(groups, period) {
  return KINDS.flatMap(([kind, title, first]) => {
    const rows = groups.filter((group) => group.kind === kind);
    if (rows.length === 0) return [];
    const table = sortedTable(title, columns(kind, first, period), rows, kind, "-total");
    return element("section", {}, element("h2", {}, title), table);
  });
}

/** @param {import("../explain/types.js").Explanation} answer */
export function basis({ period: { read, traces }, isBiased }) {
  if (isBiased)
    return "Sampling has kept only unusual traces of some of this time, so the figures do not stand for all.";
  if (read === traces) return `The figures are those of ${counted(read, "trace")}.`;
  return `The figures are estimated from ${count(read)} of ${counted(traces, "trace")}, so a rare call may be missing.`;
}

/**
 * @param {string} kind
 * @param {string} first
 * @param {import("../explain/types.js").Period} period
 * @returns {Column[]}
 */
function columns(kind, first, { read, traces, withDropped }) {
  /** @type {(key: "calls" | "inputTokens" | "outputTokens", title: string) => Column} */
  const number = (key, title) => ({
    key,
    title,
    value: ({ after }) => after[key],
    cell: ({ after }) => (read === traces ? count : about)(after[key]),
  });
  const links = (/** @type {Group} */ { example, query: q }) => {
    const all =
      q &&
      element(
        "a",
        { href: address("/", { q, selected: "all", include: withDropped ? "dropped" : null }) },
        "all",
      );
    const slow = element(
      "a",
      { href: spanAddress(example.traceId, example.spanId, example.kind) },
      read === traces ? "slowest" : "slow one",
    );
    return element("span", { class: "traces" }, slow, all);
  };
  return [
    { title: first, cell: name },
    {
      key: "total",
      title: "Total time",
      value: ({ after }) => after.totalMs,
      cell: ({ after }) => millis(after.totalMs),
    },
    number("calls", "Calls"),
    { key: "mean", title: "Mean", value: ({ after }) => mean(after), cell: meanCell },
    {
      key: "before",
      title: "Mean before",
      value: ({ before }) => mean(before),
      cell: ({ before }) => (before ? millis(mean(before)) : "–"),
    },
    {
      key: "errors",
      title: "Errors",
      value: ({ after }) => errorShare(after),
      cell: ({ after }) => errorsOf(after),
    },
    ...(kind === "model"
      ? [number("inputTokens", "Tokens in"), number("outputTokens", "Tokens out")]
      : []),
    { title: "Traces", cell: links },
  ];
}

/** @param {Group} group */
function meanCell({ before, after }) {
  const isSlower =
    Math.min(before?.read ?? 0, after.read) >= LEAST_TRACES &&
    mean(after) > SLOWER * mean(before) + 1;
  return element(
    "span",
    { class: isSlower && "error failing" },
    isSlower ? "↑ " : "",
    millis(mean(after)),
  );
}

/** @param {Group} group */
function name({ kind, service, operation, peer, text }) {
  if (kind === "caller")
    return element(
      "div",
      { class: "call" },
      ...(service
        ? placeLinks(service, operation)
        : ["No known caller: the trace begins here, or the parent span is missing"]),
    );
  const isOutside = kind === "outside";
  const shown =
    isOutside && peer + text
      ? `${operation} ${peer}${operation.includes(text) ? "" : text}`
      : text || operation;
  const to = peer && !isOutside ? [" to ", foreign(oneLine(peer))] : [];
  return element(
    "div",
    { class: "call" },
    element("code", {}, foreign(shown)),
    element("small", {}, "from ", serviceLink(service), ...to),
  );
}
