// The choice of an environment and a namespace, which travels from page to page.

import { address, scope, setParameters, timeRange } from "./address.js";
import { ask } from "./api.js";
import { element, inputById, offer, oneLine } from "./dom.js";

/** @param {{ environment?: string, namespace?: string }} one */
export function choice({ environment = "", namespace = "" }) {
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

/** Fills the list `scopes`, and returns the services with their scopes if all are known. The page works without them. */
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
  // No search can select what was counted without a scope, or what exceeded a bound.
  const named =
    counts?.series.filter(({ environment = "" }) => !/^\((unknown|other)\)$/.test(environment)) ??
    [];
  draw(
    named.flatMap((one) =>
      [{ environment: one.environment }, { namespace: one.namespace }, one].map(choice),
    ),
  );
  return counts?.isCut ? [] : named;
}
