// Namespaces and environments, which tell services of one name apart.

import { parameters } from "../lib/address.js";
import { element } from "../lib/dom.js";

/** @typedef {import("./types.js").Scope} Scope */

export const PARTS = /** @type {const} */ (["namespace", "environment"]);
/** This value selects the services that have none. */
export const NONE = "(none)";

/**
 * The parameters that select a scope. Its absent parts are those of this page.
 * @param {Scope} [scope]
 */
export function selection(scope = {}) {
  const [namespace, environment] = PARTS.map((part) =>
    scope[part] === "" ? NONE : (scope[part] ?? parameters().get(part)),
  );
  return { namespace, environment };
}

/** The parts by which this page tells services apart. */
export const chosenParts = () => PARTS.filter((part) => parameters().getAll("by").includes(part));

/**
 * The parameters of a request. It also groups by what it selects, so that rows and their links have their scope.
 * @param {string[]} by
 */
export function scoped(by) {
  return { ...selection(), by: [...by, ...PARTS.filter((part) => parameters().get(part))] };
}

/** @param {Scope} scope */
export function isSelected(scope) {
  return PARTS.every((part) => !selection()[part] || selection()[part] === selection(scope)[part]);
}

/**
 * The name of a service as the map shows it.
 * @param {import("./types.js").Group} group
 */
export function serviceText({ service, namespace, environment }) {
  return `${namespace ? `${namespace}/` : ""}${service}${environment ? ` (${environment})` : ""}`;
}

/**
 * Makes the checkboxes for the parameter `by`.
 * @param {(changes: Record<string, string[]>) => void} go
 */
export function partChoices(go) {
  const change = () => go({ by: PARTS.filter((_, at) => boxes[at].checked) });
  const boxes = PARTS.map(
    () => /** @type {HTMLInputElement} */ (element("input", { type: "checkbox", change })),
  );
  const restore = () => {
    for (const [at, part] of PARTS.entries()) boxes[at].checked = chosenParts().includes(part);
  };
  restore();
  addEventListener("popstate", restore);
  return PARTS.map((part, at) => element("label", {}, boxes[at], ` By ${part}`));
}
