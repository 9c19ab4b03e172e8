// The names of spans for which the name of an operation stands. It may have `…` in place of ids.

import { pattern } from "../counts/searches.js";

const WORD = "([a-z]*[0-9][a-z0-9]*|[a-f]{8,})";
/** Generated words, as in a date or a UUID, or a mail address. A span may also have the sign itself in its name. */
const ID = `${WORD}([-.:, ]+${WORD}|-[a-f]{4})*|[^ /@]+@[^ /]+|…`;
const IS_ID = new RegExp(`^(${ID})$`, "i");

/**
 * The condition of TraceQL for the names that `standsFor` accepts.
 * @param {string} operation
 */
export function nameCondition(operation) {
  const parts = operation.split("…").map((part) => pattern(part, false));
  return parts.length > 1
    ? `name =~ ${JSON.stringify(parts.join(`(?i:${ID})`))}`
    : `name = ${JSON.stringify(operation)}`;
}

/**
 * It goes gap by gap, because a browser can take exponential time for one expression with many gaps.
 * @param {string} operation
 * @param {string} name
 */
export function standsFor(operation, name) {
  const [first, ...rest] = operation.split("…");
  const places = [...Array(name.length + 1).keys()];
  let ends = name.startsWith(first) ? [first.length] : [];
  for (const part of rest) {
    ends = places
      .filter(
        (at) => name.startsWith(part, at) && ends.some((end) => IS_ID.test(name.slice(end, at))),
      )
      .map((at) => at + part.length);
  }
  return ends.includes(name.length);
}
