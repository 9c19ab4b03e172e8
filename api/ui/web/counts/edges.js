// The edges of the map, and their tables.

import { whatChanged } from "../explain/link.js";
import { element } from "../lib/dom.js";
import { figureColumns, millis } from "./columns.js";
import { byName, nameOf, nodeText, OTHER } from "./names.js";
import { edgeSearch, traceLinks } from "./searches.js";

/** @typedef {import("./types.js").Edge} Edge */
/** @typedef {import("./types.js").MapNode} MapNode */

/** @type {Record<string, string>} */
const TYPES = {
  external: "outside host",
  user: "starts traces",
  unknown: "parent missing",
};

/** @type {import("./table.js").Column<Edge>} */
const OF_CALLER = {
  key: "caller",
  title: "Caller's p95",
  value: (edge) => edge.callerP95Ms ?? 0,
  cell: ({ callerP50Ms = 0, callerP95Ms, callerP99Ms = 0 }) => {
    const title = `p50 ${millis(callerP50Ms)}, p99 ${millis(callerP99Ms)}`;
    return callerP95Ms === undefined ? "–" : element("span", { title }, millis(callerP95Ms));
  },
};

/** @param {MapNode} node */
export function typeText({ type }) {
  return TYPES[type] ?? type;
}

/**
 * @param {import("./types.js").ServiceMap} answer
 * @returns {Edge[]}
 */
export function edgesOf({ nodes, edges }) {
  const known = new Map(nodes.map((node) => [node.id, node]));
  return edges.flatMap((edge) => {
    const [from, to] = [known.get(edge.from), known.get(edge.to)];
    return from && to ? [{ ...edge, from, to }] : [];
  });
}

/** @param {Edge[]} edges */
export function hasOther(edges) {
  return edges.some(({ from, to }) => from.name === OTHER || to.name === OTHER);
}

/**
 * @param {import("./period.js").Period} period
 * @param {("from" | "to")[]} ends those that get a column
 * @param {(service: string, scope: MapNode) => string} addressOf the target of a service's name
 * @returns {import("./table.js").Column<Edge>[]}
 */
export function edgeColumns(period, ends, addressOf) {
  /** @param {MapNode} node */
  const named = (node) =>
    node.type === "service"
      ? nameOf(nodeText(node), addressOf(node.name, node))
      : element("span", {}, nameOf(nodeText(node)), element("small", {}, ` ${typeText(node)}`));
  /** @type {(end: "from" | "to") => import("./table.js").Column<Edge>} */
  const endColumn = (end) => ({
    key: end,
    title: end === "from" ? "From" : "To",
    order: (a, b) => byName(nodeText(a[end]), nodeText(b[end])),
    cell: (edge) => named(edge[end]),
  });
  /** @param {Edge} edge */
  const links = (edge) =>
    traceLinks(edgeSearch(edge), edge, period, `${nodeText(edge.from)} to ${nodeText(edge.to)}`);
  // The traces of the caller show a callee that has stopped answering too.
  const change = (/** @type {Edge} */ { from, to }) =>
    whatChanged({
      service: [from, to].find(({ type, name }) => type === "service" && name !== OTHER)?.name,
    });
  return [
    ...ends.map(endColumn),
    ...figureColumns(period),
    OF_CALLER,
    { title: "Traces", cell: links },
    { title: "Change", cell: change },
  ];
}
