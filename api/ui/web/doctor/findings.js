// The doctor's answer: its verdict, and a card for each finding.

import { address } from "../lib/address.js";
import { element, prose } from "../lib/dom.js";
import { counted, duration } from "../lib/format.js";
import { serviceLink } from "../lib/links.js";
import { spanAddress } from "../lib/span.js";

/** @typedef {import("../lib/types.js").Schemas} Schemas */
/** @typedef {Schemas["Finding"]} Finding */
/** @typedef {Schemas["DoctorResponse"]} Diagnosis */

/**
 * A verdict without findings says if it covers only a part of the traces.
 * @param {Diagnosis} diagnosis
 */
export function verdict({ examinedTraces, isSample, findings, receipt }) {
  if (examinedTraces === 0) return "No traces to check";
  if (findings.length === 0) {
    if (!receipt.complete) return "No findings, but not all traces could be checked";
    return isSample
      ? "No gaps in the instrumentation of this sample"
      : "No gaps in the instrumentation";
  }
  const errors = findings.filter(({ severity }) => severity === "error").length;
  const warnings = findings.length - errors;
  const parts = [errors && counted(errors, "error"), warnings && counted(warnings, "warning")];
  return `${parts.filter(Boolean).join(" and ")} in the instrumentation`;
}

/** @param {Finding} finding */
export function card({ check, severity, service, spans, message, fix, examples, skewMs }) {
  const isError = severity === "error";
  const facts = [counted(spans, "span")];
  if (skewMs !== undefined) {
    facts.push(`about ${duration(Math.abs(skewMs) * 1e6)} ${skewMs < 0 ? "behind" : "ahead"}`);
  }
  return element(
    "li",
    { class: isError ? "finding grave" : "finding" },
    element(
      "h3",
      {},
      element("span", { class: isError ? "error" : "soft" }, isError ? "✗ Error" : "Warning"),
      " ",
      serviceLink(service),
      " ",
      element("code", {}, check),
      " ",
      element("span", { class: "soft" }, facts.join(" · ")),
    ),
    element("p", {}, prose(message)),
    element("p", {}, element("b", {}, "Fix: "), prose(fix)),
    element("p", { class: "examples soft" }, "Examples:", ...examples.map(example)),
  );
}

/** @param {Finding["examples"][number]} example */
function example({ traceId, spanId, otherTraceId }) {
  const link = (/** @type {string} */ id, /** @type {string} */ href) =>
    element("a", { href, class: "value" }, id.slice(0, 8));
  const caller = otherTraceId
    ? [" (caller ", link(otherTraceId, address(`/trace/${otherTraceId}`)), ")"]
    : [];
  return element("span", {}, link(traceId, spanAddress(traceId, spanId)), ...caller);
}
