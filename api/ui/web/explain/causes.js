// One sentence for each service, with its further causes folded.

import { address } from "../lib/address.js";
import { element, foreign, oneLine } from "../lib/dom.js";
import { counted, percent } from "../lib/format.js";
import { spanAddress } from "../lib/span.js";

/** @param {import("./types.js").Explanation} answer */
export function causeItems(answer) {
  return [...new Set(answer.causes.map(({ service }) => service))].map((service) => {
    const own = answer.causes.filter((cause) => cause.service === service);
    const [first, ...rest] = own.map((cause) => described(cause, answer));
    const title = element("summary", {}, counted(rest.length, "further cause"));
    return element(
      "li",
      {},
      first,
      rest.length > 0 ? element("details", {}, title, ...rest) : null,
    );
  });
}

/**
 * @param {import("./types.js").Cause} cause
 * @param {import("./types.js").Explanation} answer
 */
function described({ summary, query, example, baselineExample, requestShare }, answer) {
  // A service that has stopped has traces only in the baseline.
  const { from, to, withDropped } = example ? answer.period : answer.baseline;
  const [span, include] = [example ?? baselineExample, withDropped ? "dropped" : null];
  const targets = {
    Traces: query && address("/", { q: query, from, to, include, selected: "all" }),
    Example: span && spanAddress(span.traceId, span.spanId, span.kind),
    "Compare with before":
      example &&
      baselineExample &&
      address("/compare", { a: baselineExample.traceId, b: example.traceId }),
  };
  const links = Object.entries(targets).map(([text, href]) =>
    href ? element("a", { href }, text) : null,
  );
  const share =
    example &&
    element("span", { class: "soft" }, `${percent(requestShare)} of the traces pass here`);
  return element(
    "div",
    {},
    foreign(oneLine(summary)),
    element("p", { class: "leads" }, ...links, share),
  );
}
