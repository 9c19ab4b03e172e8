// The head of the trace page: root, first failure, sampling decision and actions.

import { address, parameters } from "../lib/address.js";
import { ask, message } from "../lib/api.js";
import { copy, copyText } from "../lib/clipboard.js";
import { byId, element, fill, foreign, notify, oneLine, prose } from "../lib/dom.js";
import { counted, duration, timeAndAge } from "../lib/format.js";
import { placeLinks } from "../lib/links.js";
import { ABOUT_GUESSED_ROOT, guessedRoot } from "../lib/root.js";
import { ERROR } from "./outline.js";
import { around } from "./range.js";
import { reason } from "./reason.js";

/** Gaps that the head names. The axis names the others where it has room. */
const MAX_NAMED_GAPS = 3;

/**
 * @param {import("./outline.js").Outline} outline
 * @param {{ aligned: boolean, select: (row: number) => void, reload: () => void }} page
 */
export function drawHead(outline, page) {
  const { head } = outline;
  const root = outline.root();
  const name = `${oneLine(outline.serviceName(root))} ${oneLine(outline.spanName(root))}`;
  document.title = `${name} · Spandrel`;
  const failed = outline.has(root, ERROR) || head.errorCount > 0;
  const links = (/** @type {number} */ row) =>
    around(head, placeLinks(outline.serviceName(row), outline.spanName(row)));
  fill(byId("title"), failed ? element("span", { class: "error" }, "✗ ") : null, ...links(root));
  const graphql = outline.graphqlRow();
  if (graphql >= 0) byId("title").append(" · ", ...links(graphql).slice(-1));
  if (outline.rootIsGuessed) byId("title").append(" ", guessedRoot());
  const spans = outline.flags.filter((flags) => (flags & 6) === 0).length + head.leftOutSpans;
  const facts = [
    counted(spans, "span"),
    counted(head.services.length, "service"),
    counted(head.errorCount, "error"),
    timeAndAge(head.startTime, Date.now()),
  ];
  fill(
    byId("facts"),
    element("p", {}, ...durations(head), ` · ${facts.join(" · ")}`),
    waits(outline.gaps),
    failedFirst(outline, page.select),
    retries([...outline.attempts.values()].filter((number) => number > 1).length),
    element("p", {}, reason(head, firstErrorEnd(outline))),
    ...notes(outline, page.aligned).map((note) => element("p", {}, prose(note))),
  );
  fill(byId("actions"), ...actions(outline, root, page.reload));
}

/** @param {{ durationNanos: number, requestNanos?: number | null }} trace */
function durations({ durationNanos, requestNanos }) {
  const whole = element("b", {}, duration(durationNanos));
  if (typeof requestNanos !== "number") return [whole];
  return ["Request ", element("b", {}, duration(requestNanos)), ", whole trace ", whole];
}

/** @param {number} calls */
function retries(calls) {
  if (calls === 0) return null;
  return element(
    "p",
    {},
    `${counted(calls, "failed call")} ${calls === 1 ? "was" : "were"} retried.`,
  );
}

/** @param {import("../time/scale.js").Gap[]} gaps */
function waits(gaps) {
  if (gaps.length === 0) return null;
  const longest = gaps.toSorted((a, b) => b.to - b.from - (a.to - a.from)).slice(0, MAX_NAMED_GAPS);
  const named = gaps.filter((gap) => longest.includes(gap));
  const names = named.flatMap(({ name }, at) => [at > 0 ? ", " : "", foreign(name)]);
  const rest = gaps.length - named.length;
  const more = rest > 0 ? `, and ${counted(rest, "more gap")}` : "";
  return element("p", {}, "Waited ", ...names, `${more}.`);
}

/**
 * @param {import("./outline.js").Outline} outline
 * @param {(row: number) => void} select
 */
function failedFirst(outline, select) {
  const first = outline.head.firstError;
  if (!first) return null;
  const choose = (/** @type {Event} */ event) => {
    event.preventDefault();
    select(first.row);
  };
  const place = element(
    "a",
    {
      href: address(`/trace/${outline.head.traceId}`, outline.nameOf(first.row)),
      class: "first",
      click: choose,
    },
    foreign(`${oneLine(outline.serviceName(first.row))} ${oneLine(outline.spanName(first.row))}`),
  );
  return element(
    "p",
    {},
    element("span", { class: "error" }, "✗ Failed first in "),
    place,
    first.description ? ": " : null,
    first.description ? foreign(oneLine(first.description)) : null,
  );
}

/**
 * @param {import("./outline.js").Outline} outline
 * @returns {number | null} the earliest end of a failed span, in milliseconds since 1970; `null` if it is not known
 */
function firstErrorEnd(outline) {
  const { errorCount, complete, leftOutSpans, startTime } = outline.head;
  if (errorCount === 0 || !complete || leftOutSpans > 0) return null;
  let end = Infinity;
  for (let row = 0; row < outline.length; row += 1) {
    if (outline.has(row, ERROR)) end = Math.min(end, outline.start[row] + outline.duration[row]);
  }
  return end < Infinity ? Date.parse(startTime) + end / 1e6 : null;
}

/**
 * Notes on missing parts and differing clocks.
 * @param {import("./outline.js").Outline} outline
 * @param {boolean} aligned
 */
function notes(outline, aligned) {
  const { head } = outline;
  const notes = head.missing.map((part) => `Incomplete: node ${part.node}: ${part.reason}.`);
  if (outline.rootIsGuessed) notes.push(ABOUT_GUESSED_ROOT);
  if (head.cold) notes.push("Read from the archives of the cold tier.");
  for (const limit of head.cutBy ?? []) {
    notes.push(`Cut by the limit ${limit}: later spans of this trace were rejected.`);
  }
  if (head.spansAhead > 0) {
    const spans = counted(head.spansAhead, "span");
    notes.push(
      `The clock of ${spans} was over a day ahead. The drawing has the times that searches use.`,
    );
  }
  if (head.leftOutSpans > 0) notes.push(`Not drawn: ${counted(head.leftOutSpans, "more span")}.`);
  if (aligned && outline.clock) {
    const moved = outline.clock.filter((nanos) => nanos !== 0).length;
    notes.push(
      `Clocks are aligned: ${counted(moved, "span")} moved into the calls that caused them.`,
    );
  }
  return notes;
}

/**
 * @param {import("./outline.js").Outline} outline
 * @param {number} root
 * @param {() => void} reload
 */
function actions(outline, root, reload) {
  const { head } = outline;
  // The comparison uses a typical trace of the same operation.
  const like = {
    b: head.traceId,
    service: outline.serviceName(root),
    operation: outline.spanName(root),
    via: outline.spanName(outline.graphqlRow()),
    at: head.startTime,
  };
  const compare = element("a", { href: address("/compare", like) }, "Compare");
  const flow = element("a", { id: "flow", href: address(`/flow/${head.traceId}`) }, "Flow");
  const json = jsonLink(`/v1/traces/${head.traceId}`);
  const keep = async () => {
    try {
      await ask(address(`/v1/traces/${head.traceId}/promote`), { method: "POST" });
      notify("The trace is kept.");
      reload();
    } catch (error) {
      notify(`It could not be kept: ${message(error)}`);
    }
  };
  return [
    element("span", { class: "value" }, head.traceId),
    button("Copy id", () => copyText(head.traceId, "Value")),
    button("Copy link", () => copy(location.href)),
    head.state === "dropped" ? button("Keep", keep) : null,
    compare,
    json,
    flow,
  ];
}

/**
 * A link cannot send the tenant header that the API needs, so with a tenant the page fetches the file and saves it.
 * @param {string} path
 */
function jsonLink(path) {
  if (!parameters().get("tenant")) return element("a", { href: address(path) }, "JSON");
  const save = async () => {
    const text = JSON.stringify(await ask(address(path)));
    const file = URL.createObjectURL(new Blob([text], { type: "application/json" }));
    element("a", { href: file, download: `${path.split("/").pop()}.json` }).click();
    URL.revokeObjectURL(file);
  };
  return button("JSON", save);
}

/** @type {(text: string, click: () => void) => HTMLElement} */
const button = (text, click) => element("button", { type: "button", class: "action", click }, text);
