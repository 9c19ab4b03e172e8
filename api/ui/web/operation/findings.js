// The parts of an operation's page that read traces. They arrive after its curves.

import { basis, callTables } from "../calls/tables.js";
import { causeItems } from "../explain/causes.js";
import { callTree } from "../explain/tables.js";
import { address, scope } from "../lib/address.js";
import { ask, message } from "../lib/api.js";
import { byId, element, fill, foreign, oneLine, prose } from "../lib/dom.js";
import { about, count, sentence } from "../lib/format.js";
import { placeLinks } from "../lib/links.js";
import { missing } from "../lib/receipt.js";
import { spanAddress } from "../lib/span.js";
import { growing } from "../search/series/parts.js";

const FIRST_FAILURES = 5;

/**
 * @param {{ service: string, operation: string, failed: string | null }} subject `failed` finds its failed spans
 * @param {import("../counts/page.js").Reading} reading
 */
export async function drawFindings({ service, operation, failed }, { range, signal }) {
  /**
   * @template {{ receipt: import("../lib/types.js").Receipt }} Answer
   * @param {string} id
   * @param {string} path
   * @param {Record<string, string>} values
   * @param {(answer: Answer) => (Node | null)[]} draw
   */
  const load = async (id, path, values, draw) => {
    const problem = (/** @type {string | null} */ text) =>
      text && element("p", { class: "error" }, prose(text));
    const parts = await ask(
      address(path, { ...Object.fromEntries(range), ...scope(), ...values }),
      { signal },
    ).then(
      (answer) => [...draw(answer), problem(missing(answer.receipt))],
      (error) => [problem(sentence(message(error)))],
    );
    if (!signal.aborted) fill(byId(id), ...parts);
  };
  fill(byId("failures"));
  fill(byId("profile"), element("section", { class: "soft" }, "Reading traces…"));
  if (failed) await load("failures", "/v1/traces/differences", { q: failed }, failures);
  await load("profile", "/v1/explain", { service, operation, calls: "true" }, profile);
}

/** @param {import("../search/types.js").Differences} answer */
function failures({ failures: groups, failuresAreExact }) {
  if (groups.length === 0) return [];
  const item = (
    /** @type {(typeof groups)[number]} */ { traces, description, example, service, operation },
  ) =>
    element(
      "li",
      {},
      element(
        "b",
        { class: "error" },
        `${failuresAreExact ? count(traces) : `≈ ${about(traces)}`} × `,
      ),
      element(
        "a",
        { href: spanAddress(example.traceId, example.spanId, example.kind) },
        foreign(oneLine(description || "Failed without a message")),
      ),
      " in ",
      ...placeLinks(service, operation),
    );
  const list = element("ul", { "aria-label": "Failures" });
  return [element("h2", {}, "Failures"), list, growing(list, groups, item, FIRST_FAILURES)];
}

/** @param {import("../explain/types.js").Explanation} answer */
function profile(answer) {
  const { causes, tree, calls = [], callers = [], period } = answer;
  if (period.read === 0)
    return [element("section", {}, "No stored trace of this time range has this operation.")];
  const changes = [
    element("h2", {}, "What changed, on average over this time range"),
    element("ol", { class: "causes" }, ...causeItems(answer)),
  ];
  return [
    causes.length > 0 ? element("section", {}, ...changes) : null,
    element("section", {}, ...callTree(tree)),
    ...callTables([...calls, ...callers], period),
    element(
      "p",
      { class: "note" },
      basis(answer),
      " “Before” is the equally long time before this range.",
    ),
  ];
}
