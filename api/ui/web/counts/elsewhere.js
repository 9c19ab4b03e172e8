// Offers the environment or namespace of a service that has no spans in the chosen one.

import { parameters, scope } from "../lib/address.js";
import { byId, element } from "../lib/dom.js";
import { choice, scopeButton } from "../lib/scope.js";

/**
 * A trace may cross scopes, so a link may name a service outside the chosen one. The page does not switch by itself,
 * because a service that has stopped in production would then show its figures of staging.
 * @param {import("./types.js").Series[]} series
 */
export function offerOwnScopes(series) {
  const inPath = /\/services\/([^/]+)$/.exec(location.pathname)?.[1];
  const service = inPath ? parameters().get("name") || inPath : parameters().get("service");
  const parts = /** @type {("environment" | "namespace")[]} */ (Object.keys(scope()));
  const own = series
    .filter((one) => one.service === service)
    .map((one) => choice(Object.fromEntries(parts.map((part) => [part, one[part] || "(none)"]))));
  const labels = new Map(own.map(([value, label]) => [value, label]));
  if (labels.size === 0 || labels.has(choice(scope())[0])) return;
  const note = element("p", {}, `This service has no spans in ${choice(scope())[1]}.`);
  for (const [value, label] of labels) note.append(" ", scopeButton(`Show it in ${label}`, value));
  byId("summary").before(note);
  byId("range").addEventListener("change", () => note.remove());
}
