// The page that compares two traces, merged into one tree by service and operation: the choice of the traces, and their
// summary.

import { address, parameters, setParameters } from "../lib/address.js";
import { ask, isAbort, message } from "../lib/api.js";
import { byId, element, fill, foreign, inputById, oneLine, prose } from "../lib/dom.js";
import { counted, duration, sentence, timeAndAge } from "../lib/format.js";
import { startFrame } from "../lib/frame.js";
import { listen } from "../lib/keys.js";
import { placeLinks } from "../lib/links.js";
import { spanAddress } from "../lib/span.js";
import { around } from "../trace/range.js";
import { versionsBefore } from "./before.js";
import { Table } from "./table.js";
import { isHealthy, usualTrace } from "./usual.js";

/** Number of traces among which a typical one is searched. In an incident most kept ones are slow or failed. */
const CANDIDATES = 1000;
/** They start at most this long before or after B, because usual durations change during a day. */
const NEAR_MS = 1_800_000;

class ComparePage {
  constructor() {
    /** @type {Table | null} */
    this.table = null;
    this.loading = new AbortController();
  }

  start() {
    startFrame();
    const query = parameters();
    for (const side of ["a", "b"]) inputById(side).value = query.get(side) ?? "";
    byId("choose").addEventListener("submit", (event) => {
      event.preventDefault();
      setParameters({ via: null });
      this.load();
    });
    byId("swap").addEventListener("click", () => {
      const [a, b] = [inputById("a"), inputById("b")];
      [a.value, b.value] = [b.value, a.value];
      if (a.value && b.value) this.load();
    });
    byId("rows").addEventListener("click", (event) => this.table?.click(event));
    const change = (/** @type {(tree: import("../lib/tree.js").Tree) => void} */ act) => () =>
      this.table?.change(act);
    listen([
      { keys: ["ArrowDown", "j"], does: "next row", press: change((tree) => tree.move(1)) },
      { keys: ["ArrowUp", "k"], does: "previous row", press: change((tree) => tree.move(-1)) },
      {
        keys: ["ArrowLeft"],
        does: "fold, or go to the caller",
        press: change((tree) => tree.fold()),
      },
      {
        keys: ["ArrowRight"],
        does: "unfold, or go to the first call",
        press: change((tree) => tree.unfold()),
      },
      {
        keys: ["Enter"],
        does: "open the span in trace B",
        press: () => this.table && location.assign(this.table.example()),
      },
    ]);
    if (query.get("a") && query.get("b")) this.load();
    else if (query.get("b") && query.get("operation")) this.findUsual(query);
    else this.explain();
  }

  explain() {
    const given = inputById("a").value ? "B" : "A";
    byId("message").textContent =
      "Paste two trace ids: a usual one as A, a slow or failed one as B.";
    inputById(given.toLowerCase()).focus();
  }

  /**
   * Selects as A a trace of median duration with the same operation as B that did not fail.
   * @param {URLSearchParams} query
   */
  async findUsual(query) {
    const [service, operation] = [query.get("service"), query.get("operation")];
    const at = Date.parse(query.get("at") ?? "");
    const [from, to] = at
      ? [at - NEAR_MS, at + NEAR_MS].map((time) => new Date(time).toISOString())
      : [];
    const limit = String(CANDIDATES);
    fill(byId("message"), "Looking for a usual trace of the same operation…");
    try {
      /** @type {import("../lib/types.js").SearchAnswer} */
      const answer = await ask(
        address("/v1/traces/search", {
          service,
          operation: query.get("via") ?? operation,
          from,
          to,
          limit,
        }),
      );
      const healthy = answer.traces
        .filter((trace) => isHealthy(trace) && trace.traceId !== query.get("b"))
        .filter((trace) => trace.rootOperation === operation && trace.rootService === service);
      const usual = usualTrace(healthy);
      if (!usual) {
        const none =
          "No healthy trace of this operation was found around that time. Paste the id of one as A.";
        fill(byId("message"), none);
        inputById("a").focus();
        return;
      }
      inputById("a").value = usual.traceId;
      setParameters({ service: null, operation: null, at: null });
      const among = counted(healthy.length, "healthy trace");
      await this.load(`A is a usual trace: the median of ${among}, corrected for sampling.`);
    } catch (error) {
      showError(error);
    }
  }

  /** @param {string} [choice] says how A was chosen */
  async load(choice) {
    const [a, b] = ["a", "b"].map((side) => inputById(side).value.trim());
    setParameters({ a, b });
    fill(byId("message"), "Comparing…");
    fill(byId("before"));
    this.loading.abort();
    this.loading = new AbortController();
    const { signal } = this.loading;
    try {
      /** @type {import("./table.js").Comparison} */
      const comparison = await ask(address("/v1/traces/compare", { a, b }), { signal });
      setParameters({ a: comparison.a.traceId, b: comparison.b.traceId });
      drawSummary(comparison, choice);
      byId("rows").hidden = false;
      this.table = new Table(comparison);
      // The comparison is of use without these offers.
      const offers = await versionsBefore(comparison, signal).catch(() => []);
      if (!signal.aborted) fill(byId("before"), ...offers);
    } catch (error) {
      if (isAbort(error)) return;
      byId("rows").hidden = true;
      showError(error);
    }
  }
}

/**
 * If only one trace has failed, that is the main difference. It often explains the durations too.
 * @param {import("./table.js").Comparison} comparison
 * @param {string} [choice]
 */
function drawSummary({ a, b, summary }, choice) {
  const times = [summary ?? "The two traces took equally long."];
  const failures = [failure("A", a), failure("B", b)].filter((parts) => parts !== null);
  const [title, ...rest] = failures.length === 1 ? [...failures, times] : [times, ...failures];
  if (choice) rest.push([choice]);
  const lines = rest.map((parts) => element("span", { class: "side" }, ...parts));
  fill(byId("title"), ...title);
  fill(byId("message"), describe("A", a), describe("B", b), ...lines);
}

/**
 * @param {string} letter
 * @param {import("./table.js").Head} head
 */
function failure(letter, { traceId, failedIn }) {
  if (!failedIn) return null;
  const { spanId, kind, service, operation, description } = failedIn;
  const place = foreign(`${oneLine(service)} ${oneLine(operation)}`);
  return [
    element("span", { class: "error" }, `${letter} failed first in `),
    element("a", { href: spanAddress(traceId, spanId, kind) }, place),
    ...(description ? [": ", foreign(oneLine(description))] : []),
  ];
}

/** @param {unknown} error */
function showError(error) {
  fill(byId("message"), element("span", { class: "error" }, prose(sentence(message(error)))));
}

/**
 * @param {string} letter
 * @param {import("./table.js").Head} head
 */
function describe(letter, head) {
  const href = address(`/trace/${head.traceId}`);
  const facts = `${duration(head.durationNanos)} · ${counted(head.spanCount, "span")} · ${counted(head.errorCount, "error")} · ${timeAndAge(head.startTime, Date.now())}`;
  return element(
    "span",
    { class: "side" },
    element("a", { href }, `Trace ${letter}`),
    " ",
    ...around(head, placeLinks(head.rootService, head.rootName)),
    ` ${facts}`,
    head.cutBy ? ` · cut by ${head.cutBy.join(" and ")}` : null,
  );
}

new ComparePage().start();
