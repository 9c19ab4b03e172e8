// The complete state of a page is in its URL, so that a copied link shows the same.

/** The path under which the browser sees the node, such as `/traces`; empty at the root. This file is in `ui/HASH/lib/`. */
export const ROOT = new URL("../../..", import.meta.url).pathname.slice(0, -1);

/** @returns {URLSearchParams} */
export function parameters() {
  return new URLSearchParams(location.search);
}

/**
 * @param {string} path as the node knows it, such as `/v1/services`
 * @param {URLSearchParams | Record<string, string | null | undefined>} [values]
 * @returns {string} the address for the browser, with the tenant of this page
 */
export function address(path, values = {}) {
  const query = new URLSearchParams();
  const entries = values instanceof URLSearchParams ? values : Object.entries(values);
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
 * @param {Parameters<typeof address>[1]} values
 */
export function here(values) {
  return address(pagePath(), values);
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
