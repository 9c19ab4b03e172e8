// One sentence for each service, with its further causes folded.

import { address, parameters } from "../lib/address.js";
import { element, foreign, oneLine } from "../lib/dom.js";
import { counted } from "../lib/format.js";
import { during, groupsPage, operationPage, serviceLink, servicePage } from "../lib/links.js";
import { spanAddress } from "../lib/span.js";

/** @param {import("./types.js").Explanation} answer */
export function causeItems(answer) {
  return [...new Set(answer.causes.map(({ service }) => service))].map((service) => {
    const own = answer.causes.filter((cause) => cause.service === service);
    const [first, ...rest] = own.map((cause) => described(cause, answer));
    const title = element("summary", {}, `${counted(rest.length, "more change")} in this service`);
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
function described(cause, answer) {
  const { service, operation, summary, query, example, baselineExample, attributes } = cause;
  // A service that has stopped has traces only in the baseline.
  const { from, to, withDropped } = example ? answer.period : answer.baseline;
  const search = { from, to, include: withDropped ? "dropped" : null, selected: "all" };
  const key = attributes.at(0)?.key;
  const isNamed = operation !== "(new or rare operations)";
  const owner = cause.callee ?? service;
  // The spans of a callee show nothing of a slow hop.
  const caller = cause.callee && (owner === service ? cause.peer : service);
  const targets = {
    "Open a trace": example && spanAddress(example.traceId, example.spanId, example.kind),
    "Its last traces":
      cause.kind === "silent" &&
      address("/", { ...search, service, from: answer.baseline.from, to: answer.period.to }),
    "All such traces": example && query && address("/", { q: query, ...search }),
    "Compare with before":
      example &&
      baselineExample &&
      address("/compare", { a: baselineExample.traceId, b: example.traceId }),
    [`Group by ${oneLine(key ?? "")}`]:
      key && isNamed && groupsPage(owner, operation, key, { from, to }),
    "Charts of the caller": caller && servicePage(caller),
    "Charts of the operation":
      !caller &&
      isNamed &&
      parameters().get("name") !== operation &&
      operationPage(owner, operation),
  };
  const links = Object.entries(targets).map(([text, href]) =>
    href ? element("a", { href }, text) : null,
  );
  const name = serviceLink(service);
  if (cause.kind === "silent") {
    const pages = links.filter((link) => link?.pathname.endsWith("/operation"));
    during(answer.baseline.from, answer.period.to, [name, ...pages]);
  }
  // The sentence begins with its service.
  const sentence = element("p", { class: "cause" }, name, foreign(summary.slice(service.length)));
  return element("div", {}, sentence, element("p", { class: "leads" }, ...links));
}
