// The search box at the top of each page. A trace id opens its trace, any other text becomes a search condition.

import { address } from "./address.js";
import { ask } from "./api.js";
import { inputById } from "./dom.js";

/** Conditions that are not attributes. */
const OWN_NAMES = [
  "service",
  "operation",
  "status",
  "kind",
  "value",
  "exists",
  "minDurationMs",
  "maxDurationMs",
  "minSpanDurationMs",
  "maxSpanDurationMs",
];
/** Characters that names of services seldom have, but ids, addresses and paths do. */
const OF_A_VALUE = /[\d@/]/;

/**
 * The trace id in the text, as the node reads it.
 * @param {string} text
 * @returns {Promise<string | null>}
 */
async function traceId(text) {
  try {
    /** @type {{ traceId: string | null }} */
    const answer = await ask(address("/v1/traces/id", { text }));
    return answer.traceId;
  } catch {
    // The search that follows reports the error.
    return null;
  }
}

/**
 * @param {string} name
 * @returns {Promise<boolean>}
 */
async function isService(name) {
  try {
    /** @type {{ services: string[] }} */
    const answer = await ask(address("/v1/services", { prefix: name, last: "7d" }));
    return answer.services.includes(name);
  } catch {
    return false;
  }
}

/**
 * Converts `key=value`, the name of a service or the value of any attribute to a search condition.
 * @param {string} text
 * @returns {Promise<{ name: string, value: string }>}
 */
async function condition(text) {
  const [key, value] = keyAndValue(text);
  if (value === null) {
    const isValue = OF_A_VALUE.test(key) && !(await isService(key));
    return { name: isValue ? "value" : "service", value: key };
  }
  if (OWN_NAMES.includes(key)) return { name: key, value };
  return { name: "tag", value: `${key}:${value}` };
}

/**
 * @param {string} text
 * @returns {[string, string | null]}
 */
export function keyAndValue(text) {
  const at = text.indexOf("=");
  if (at <= 0) return [text.trim(), null];
  const value = text.slice(at + 1).trim();
  return [text.slice(0, at).trim(), value.replace(/^"(.*)"$/s, "$1")];
}

/** @param {(condition: { name: string, value: string }) => boolean} [take] returns true if the page searches itself */
export function startFinder(take = () => false) {
  const input = inputById("find-text");
  input.form?.addEventListener("submit", async (event) => {
    event.preventDefault();
    const text = input.value.trim();
    if (!text) return;
    const id = await traceId(text);
    if (id) {
      location.assign(address(`/trace/${id}`));
      return;
    }
    const found = await condition(text);
    if (take(found)) input.value = "";
    else location.assign(address("/", { [found.name]: found.value }));
  });
}
