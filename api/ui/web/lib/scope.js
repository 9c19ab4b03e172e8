// The choice of an environment and a namespace, which travels from page to page.

import { address, parameters, scope, setParameters, timeRange } from "./address.js";
import { ask } from "./api.js";
import { byId, element, inputById, offer, oneLine } from "./dom.js";

/** @param {{ environment?: string, namespace?: string }} one */
function choice({ environment = "", namespace = "" }) {
  const parts = [environment, namespace && `namespace ${namespace}`].filter(Boolean);
  return [
    JSON.stringify({ environment, namespace }),
    oneLine(parts.join(", ") || "All environments"),
  ];
}

/** @param {string} value of a choice */
function choose(value) {
  setParameters(JSON.parse(value));
  location.reload();
}

/** @param {string} text */
export const scopeButton = (text, value = choice({})[0]) =>
  element("button", { type: "button", class: "boxed", click: () => choose(value) }, text);

/** Fills the list `scopes`. The page works without its further choices. */
export async function offerScopes() {
  const [list, all, chosen] = [inputById("scopes"), choice({}), choice(scope())];
  /** @param {string[][]} further */
  const draw = (further) => {
    const sorted = [...further, chosen].sort((a, b) => a[1].localeCompare(b[1]));
    offer(
      "scopes",
      [...new Map([all, ...sorted].map(([value, label]) => [value, label]))],
      chosen[0],
    );
  };
  draw([]);
  list.addEventListener("change", () => choose(list.value));
  const asked = new URLSearchParams({ ...timeRange(), limit: "2000", by: "environment" });
  asked.append("by", "namespace");
  /** @type {import("../counts/types.js").Statistics | null} */
  const counts = await ask(address("/v1/services/statistics", asked)).catch(() => null);
  // No search can select what version 0.2 has counted, or what exceeded a bound.
  const named =
    counts?.series.filter(({ environment = "" }) => !/^\((unknown|other)\)$/.test(environment)) ??
    [];
  draw(
    named.flatMap((one) =>
      [{ environment: one.environment }, { namespace: one.namespace }, one].map(choice),
    ),
  );
  if (!counts?.isCut) offerOwnScopes(named);
}

/**
 * A trace may cross scopes, so a link may name a service outside the chosen one. The page does not switch by itself,
 * because a service that has stopped in production would then show its figures of staging.
 * @param {import("../counts/types.js").Series[]} series
 */
function offerOwnScopes(series) {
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
  document.getElementById("summary")?.before(note);
  byId("range").addEventListener("change", () => note.remove());
}
