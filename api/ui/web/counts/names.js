// Names of services and their parts, and the addresses of their pages.

import { address, parameters } from "../lib/address.js";
import { element, foreign, oneLine } from "../lib/dom.js";
import { servicePage } from "../lib/links.js";
import { chosenParts, selection } from "./scopes.js";

/** @typedef {import("./types.js").Scope} Scope */

/** The name under which a node counts what exceeds its bounds. */
export const OTHER = "(other)";
export const ABOUT_OTHER = `${OTHER} sums up the spans whose names exceeded a node's limit on distinct names. No search can select them.`;

/**
 * @param {string} name
 * @param {Scope} [scope]
 */
export function serviceAddress(name, scope) {
  return servicePage(name, selection(scope));
}

/** The service that the address of this page names. */
export function namedService() {
  const last = location.pathname.slice(location.pathname.lastIndexOf("/") + 1);
  try {
    return parameters().get("name") || decodeURIComponent(last);
  } catch {
    // A typed address may have a `%` that encodes nothing.
    return last;
  }
}

/**
 * @param {string} [service] the one in focus
 * @param {Scope} [scope]
 */
export function mapAddress(service, scope) {
  const values = Object.entries({ service, ...selection(scope) });
  const query = new URLSearchParams(values.map(([name, value]) => [name, value ?? ""]));
  for (const part of chosenParts()) query.append("by", part);
  return address("/map", query);
}

/**
 * The name of a node with all that tells it from others.
 * @param {import("./types.js").MapNode} node
 */
export function nodeText({ id }) {
  return id.slice(id.indexOf(":") + 1);
}

/**
 * A name on one line. The style sheet may shorten it, so its title has all of it.
 * @param {string} name
 * @param {string} [href]
 */
export function nameOf(name, href) {
  const text = oneLine(name);
  return element(href ? "a" : "span", { class: "name", title: text, href }, foreign(text));
}

/** @param {string | undefined} version */
export function versionText(version) {
  return version || "(no version)";
}

/** Sorts `v2` before `v10`. */
export const byName = new Intl.Collator("en", { numeric: true }).compare;
