// The details of the selected span.

import { address } from "../lib/address.js";
import { ask, isAbort, message } from "../lib/api.js";
import { element, fill, foreign, oneLine, prose } from "../lib/dom.js";
import { count, counted, duration, KINDS } from "../lib/format.js";
import { placeLinks } from "../lib/links.js";
import { breakable, plainText, textNode } from "../lib/values.js";
import { attributeNodes, copyButton, pairs, section, waysFrom } from "./attributes.js";
import { loadLinks } from "./links.js";
import { BACKWARDS, CYCLE, EARLY, ERROR, FOLD, MISSING } from "./outline.js";
import { around } from "./range.js";

/** @typedef {import("./outline.js").Outline} Outline */
/** @typedef {import("../lib/types.js").KeyValue} KeyValue */
/** @typedef {import("../lib/types.js").Span} Span */

/** Delay before a span is fetched, so that holding an arrow key does not fetch every span on the way. */
const REST_MS = 80;
const MAX_REMEMBERED = 200;

export class Details {
  /**
   * @param {HTMLElement} panel
   * @param {string} traceId
   */
  constructor(panel, traceId) {
    this.panel = panel;
    this.traceId = traceId;
    /** @type {Map<string, import("../lib/types.js").SpansAnswer>} */
    this.known = new Map();
    this.fetching = new AbortController();
    this.timer = 0;
    this.links = loadLinks();
  }

  /** Clears the cache, because an open trace may have new spans. */
  forget() {
    this.known.clear();
  }

  /**
   * @param {Outline} outline
   * @param {number} row
   */
  show(outline, row) {
    clearTimeout(this.timer);
    this.fetching.abort();
    fill(this.panel, ...summary(outline, row));
    if (outline.has(row, MISSING | FOLD)) return;
    const id = outline.id(row);
    const known = this.known.get(id);
    this.fetching = new AbortController();
    const { signal } = this.fetching;
    const load = async () => {
      /** @type {(Node | string)[]} */
      let rest;
      try {
        const path = address(`/v1/traces/${this.traceId}/spans`, { span: id });
        /** @type {import("../lib/types.js").SpansAnswer} */
        const answer = known ?? (await ask(path, { signal }));
        if (this.known.size >= MAX_REMEMBERED) this.known.clear();
        this.known.set(id, answer);
        rest = await whole(answer, outline, row, this.links);
      } catch (error) {
        if (isAbort(error)) return;
        rest = [element("p", { class: "error" }, prose(message(error)))];
      }
      if (!signal.aborted) this.panel.append(...rest);
    };
    if (known) load();
    else this.timer = setTimeout(load, REST_MS);
  }
}

/**
 * The part of the details that the outline already has.
 * @param {Outline} outline
 * @param {number} row
 * @returns {Node[]}
 */
function summary(outline, row) {
  if (outline.has(row, MISSING)) {
    return [
      element("h2", {}, "Missing span"),
      element("p", { class: "value" }, outline.id(row)),
      element("p", { class: "soft" }, missingReason(outline)),
    ];
  }
  const operation = outline.spanName(row);
  const [service, , name] = placeLinks(outline.serviceName(row), operation, outline.has(row, FOLD));
  around(outline.head, [service, name]);
  fill(name, breakable(oneLine(operation)));
  const mark = outline.has(row, ERROR) ? element("span", { class: "error" }, "✗ ") : null;
  const title = element("h2", {}, mark, name);
  const fold = outline.folds.get(row);
  if (fold) {
    const mean = duration(fold.total / fold.count);
    const text = ` · ${count(fold.count)} similar spans, ${duration(fold.total)} in total, ${mean} on average`;
    return [title, element("p", { class: "soft" }, service, text)];
  }
  const nodes = [title, element("p", { class: "soft" }, service, timing(outline, row))];
  if (outline.has(row, EARLY)) {
    const early = outline.start[outline.shape.parent[row]] - outline.start[row];
    const text = `Starts ${duration(early)} before its caller: their clocks differ.`;
    nodes.push(element("p", { class: "soft" }, text));
  }
  if (outline.has(row, BACKWARDS)) {
    nodes.push(element("p", { class: "soft" }, "It was sent with an end before its start."));
  }
  if (outline.has(row, CYCLE)) {
    nodes.push(element("p", { class: "soft" }, "Its parent ids form a cycle."));
  }
  return nodes;
}

/** @param {Outline} outline */
function missingReason(outline) {
  const [part] = outline.head.missing;
  if (part) return `Node ${part.node} gave no complete answer, so the span may be there.`;
  const [limit] = outline.head.cutBy ?? [];
  if (limit)
    return `The trace was cut by the limit ${limit}, which has probably rejected this span: a parent ends after its children, and is sent last.`;
  return "Other spans name it as their parent, but it was never received. Its program may have ended before it sent the span, may not trace to this cluster, or may not have repeated a request that was refused.";
}

/**
 * @param {Outline} outline
 * @param {number} row
 */
function timing(outline, row) {
  const took = outline.duration[row];
  const own = outline.own[row];
  const share = own < took ? ` (${duration(own)} outside its child spans)` : "";
  return ` · ${KINDS[outline.kind[row]] ?? "unspecified"} · ${duration(took)}${share} · starts at ${duration(outline.start[row])}`;
}

/**
 * @param {import("../lib/types.js").SpansAnswer} answer the spans with the id of the row
 * @param {Outline} outline
 * @param {number} row
 * @param {ReturnType<typeof loadLinks>} links
 * @returns {Promise<Node[]>}
 */
async function whole(answer, outline, row, links) {
  const spans = (answer.resourceSpans ?? []).flatMap(({ resource, scopeSpans = [] }) =>
    scopeSpans.flatMap(({ scope = {}, spans = [] }) =>
      spans.map((span) => ({ resource, scope, span })),
    ),
  );
  const found =
    spans.find(({ span }) => outline.shows(row, span)) ??
    spans.find(({ span }) => span.kind === outline.kind[row]) ??
    spans[0];
  if (!found) return [element("p", { class: "soft" }, "The span is no longer stored.")];
  const { resource, scope } = found;
  const isPart = (/** @type {typeof found} */ other) =>
    other !== found &&
    ((other.span.kind ?? 0) <= 1 || other.span.kind === found.span.kind) &&
    other.span.attributes?.some(({ key }) => key === "spandrel.untimed") &&
    other.resource?.attributes?.some(
      ({ key, value }) => key === "service.name" && value?.stringValue === outline.serviceName(row),
    );
  const span = spans.filter(isPart).reduce((sum, part) => withPart(sum, part.span), found.span);
  /** @type {KeyValue[]} */
  const identity = [
    { key: "trace id", value: { stringValue: span.traceId } },
    { key: "span id", value: { stringValue: span.spanId } },
  ];
  if (scope.name) {
    const library = `${scope.name} ${scope.version ?? ""}`.trim();
    identity.push({ key: "library", value: { stringValue: library } });
  }
  if (span.traceState)
    identity.push({ key: "tracestate", value: { stringValue: span.traceState } });
  const elsewhere = element("p", { class: "elsewhere" });
  const service = outline.serviceName(row);
  const subject = { span, resource: resource?.attributes, service, trace: outline.head };
  links.then((draw) => fill(elsewhere, ...draw(subject)));
  const ways = waysFrom(outline, row);
  return [
    elsewhere,
    ...statusNodes(span),
    // Exceptions come first: most users look for the cause of a failure.
    ...eventNodes(span, true),
    ...(await attributeNodes(span, ways)),
    ...eventNodes(span, false),
    ...linkNodes(span),
    ...section("Resource", resource?.attributes, ways),
    ...section("Span", identity),
  ];
}

/**
 * Zipkin's libraries may send a late part of a span, which has no row of its own.
 * @param {Span} span
 * @param {Span} part
 * @returns {Span}
 */
function withPart(span, part) {
  return {
    ...span,
    status: part.status?.code === 2 && !span.status?.message ? part.status : span.status,
    attributes: [span, part].flatMap((one) => one.attributes ?? []),
    events: [span, part].flatMap((one) => one.events ?? []),
  };
}

/** @param {Span} span */
function statusNodes(span) {
  const text = span.status?.message;
  if (!text || span.events?.some((event) => repeats(text, event))) return [];
  const look = span.status?.code === 2 ? "entry error" : "entry";
  return [element("p", { class: look }, textNode(text), copyButton("the status message", text))];
}

/**
 * Whether a status message says no more than an exception, whose attributes follow it directly.
 * @param {string} status
 * @param {import("../lib/types.js").SpanEvent} event
 */
function repeats(status, { name, attributes = [] }) {
  const [type, text] = ["exception.type", "exception.message"].map((wanted) =>
    plainText(attributes.find(({ key }) => key === wanted)?.value),
  );
  const forms = [text, `${type}: ${text}`, `${type?.split(".").at(-1)}: ${text}`];
  return name === "exception" && forms.includes(status);
}

/**
 * @param {Span} span
 * @param {boolean} isException whether to return exceptions or all other events
 */
function eventNodes(span, isException) {
  const events = (span.events ?? []).filter(({ name }) => (name === "exception") === isException);
  if (events.length === 0) return [];
  /** @type {Node[]} */
  const nodes = isException
    ? []
    : [element("h3", {}, events.length === 1 ? "Event" : counted(events.length, "event"))];
  for (const event of events) {
    const after = Number(BigInt(event.timeUnixNano ?? 0) - BigInt(span.startTimeUnixNano));
    const title = isException
      ? element("h3", { class: "error" }, `Exception after ${duration(after)}`)
      : element("p", {}, `+${duration(after)} `, foreign(oneLine(event.name ?? "")));
    nodes.push(title, pairs(event.attributes ?? []));
  }
  return nodes;
}

/** @param {Span} span */
function linkNodes(span) {
  const links = span.links ?? [];
  if (links.length === 0) return [];
  /** @type {Node[]} */
  const nodes = [element("h3", {}, "Links to")];
  for (const link of links) {
    const href = address(`/trace/${link.traceId}`, { span: link.spanId });
    nodes.push(element("p", { class: "value" }, element("a", { href }, link.traceId)));
    if (link.attributes?.length) nodes.push(pairs(link.attributes));
  }
  return nodes;
}
