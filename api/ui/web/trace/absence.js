// Explains why there is no trace to show.

import { parameters } from "../lib/address.js";
import { message, Refusal } from "../lib/api.js";
import { byId, element, fill, notify, prose } from "../lib/dom.js";
import { sentence, timeAndAge } from "../lib/format.js";
import { reason } from "./reason.js";

/**
 * @param {string} traceId
 * @param {unknown} error
 */
export function showAbsence(traceId, error) {
  const detail = error instanceof Refusal ? error.detail : null;
  const isUnknown = error instanceof Refusal && error.status === 404;
  fill(byId("title"), isUnknown ? "No such trace" : "The trace cannot be shown");
  const notes = [];
  if (detail?.reason !== "unknown") notes.push(sentence(message(error)));
  if (detail?.decision) {
    const made = { ...detail.decision, recoverableUntil: null };
    notes.push(reason({ state: "dropped", decision: made }));
  }
  if (detail?.retainedSince) {
    const since = timeAndAge(detail.retainedSince, Date.now());
    const tenant = parameters().get("tenant");
    notes.push(
      tenant
        ? `Tenant “${tenant}” does not have it. It may belong to another tenant, may never have been sent, or was dropped too long ago.`
        : "Its spans never arrived, or it was dropped too long ago.",
    );
    notes.push(`The record of dropped traces goes back to ${since}.`);
  }
  const id = element("p", { class: "value" }, traceId);
  fill(byId("facts"), ...notes.map((note) => element("p", {}, prose(note))), id);
  if (!detail) notify(message(error));
}
