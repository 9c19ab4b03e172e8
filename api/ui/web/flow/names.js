// The names of the traces of a flow, for the trace page.

import { address } from "../lib/address.js";
import { element, foreign, oneLine } from "../lib/dom.js";
import { guessedRoot } from "../lib/root.js";

/**
 * A trace by its root, as a link. An absent trace has only its id, and its page says why it is absent.
 * @param {import("./types.js").FlowTrace} trace
 * @param {string} [span] the one to select
 */
export function traceLink(
  { traceId, rootService, rootOperation = "", rootIsGuessed, errorCount },
  span,
) {
  const href = address(`/trace/${traceId}`, { span });
  if (!rootService) return element("a", { href, class: "value" }, traceId.slice(0, 16));
  const [service, operation] = [oneLine(rootService), oneLine(rootOperation)];
  return element(
    "a",
    { href, title: `${service} ${operation}` },
    errorCount ? element("span", { class: "error" }, "✗ ") : null,
    ...(rootIsGuessed ? [guessedRoot(), " "] : []),
    element("b", {}, foreign(service)),
    " ",
    foreign(operation),
  );
}
