// The complete state of a page is in its URL, so that a copied link shows the same.

/** The path under which the browser sees the node, such as `/traces`; empty at the root. This file is in `ui/HASH/lib/`. */
export const ROOT = new URL("../../..", import.meta.url).pathname.slice(0, -1);

/** @returns {URLSearchParams} */
export function parameters() {
  return new URLSearchParams(location.search);
}

/** @param {string[]} names */
const present = (names) =>
  Object.fromEntries([...parameters()].filter(([name, value]) => value && names.includes(name)));

/** The parameters of this page's time range. */
export const timeRange = () => present(CARRIED[0]);

/** The parameters of this page's environment and namespace. */
export const scope = () => present(CARRIED.slice(1).flat());

/** @typedef {URLSearchParams | Record<string, string | null | undefined>} Values */

/** These groups of parameters travel with every link to a page, unless the link names a member of the group. */
const CARRIED = [["last", "from", "to"], ["environment"], ["namespace"]];

/**
 * @param {string} path as the node knows it, such as `/v1/services`
 * @param {Values} [values]
 * @returns {string} the address for the browser, with the tenant of this page. That of a page has its range and scope too.
 */
export function address(path, values = {}) {
  const given = values instanceof URLSearchParams ? [...values] : Object.entries(values);
  const isOpen = (/** @type {string[]} */ group) => !given.some(([name]) => group.includes(name));
  const names = /^\/(v1|login)\b/.test(path) ? [] : CARRIED.filter(isOpen).flat();
  return joined(path, [...given, ...Object.entries(present(names))]);
}

/**
 * @param {string} path
 * @param {Iterable<[string, string | null | undefined]>} entries
 */
function joined(path, entries) {
  const query = new URLSearchParams();
  for (const [name, value] of entries) {
    if (value !== null && value !== undefined && value !== "") query.append(name, value);
  }
  const tenant = parameters().get("tenant");
  if (tenant && !query.has("tenant")) query.set("tenant", tenant);
  // These characters need no encoding in a query, and URLs stay readable without it.
  const text = query.toString().replace(/%3A/g, ":").replace(/%2F/g, "/").replace(/%2C/g, ",");
  return text ? `${ROOT}${path}?${text}` : ROOT + path;
}

/** The path of this page as the node knows it. */
function pagePath() {
  const path = location.pathname;
  return `${path}/`.startsWith(`${ROOT}/`) ? path.slice(ROOT.length) || "/" : path;
}

/**
 * The address of this page with other parameters.
 * @param {Values} values
 */
export function here(values) {
  return joined(pagePath(), values instanceof URLSearchParams ? values : Object.entries(values));
}

/** The address of the login page, which returns to this one. */
export function loginAddress() {
  return address("/login", { next: pagePath() + location.search });
}

/**
 * Changes parameters of this page's address without a new entry in the browser's history.
 * @param {Record<string, string | string[] | null>} changes a list repeats its parameter
 */
export function setParameters(changes) {
  const query = parameters();
  for (const [name, value] of Object.entries(changes)) {
    const [first, ...rest] = [value].flat();
    if (first) query.set(name, first);
    else query.delete(name);
    for (const one of rest) query.append(name, one ?? "");
  }
  history.replaceState(history.state, "", here(query));
}
