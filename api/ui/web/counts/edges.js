// The edges of the map, and their tables.

import { element } from "../lib/dom.js";
import { figureColumns } from "./columns.js";
import { byName, nameOf, OTHER } from "./names.js";
import { edgeSearch, traceLinks } from "./searches.js";

/** @typedef {import("./types.js").Edge} Edge */
/** @typedef {import("./types.js").MapNode} MapNode */

/** @type {Record<string, string>} */
const TYPES = {
  external: "outside host",
  user: "starts traces",
  unknown: "parent missing",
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
 * @param {(service: string) => string} addressOf the target of a service's name
 * @returns {import("./table.js").Column<Edge>[]}
 */
export function edgeColumns(period, ends, addressOf) {
  /** @param {MapNode} node */
  const named = (node) =>
    node.type === "service"
      ? nameOf(node.name, addressOf(node.name))
      : element("span", {}, nameOf(node.name), element("small", {}, ` ${typeText(node)}`));
  /** @type {(end: "from" | "to") => import("./table.js").Column<Edge>} */
  const endColumn = (end) => ({
    key: end,
    title: end === "from" ? "From" : "To",
    order: (a, b) => byName(a[end].name, b[end].name),
    cell: (edge) => named(edge[end]),
  });
  /** @param {Edge} edge */
  const links = (edge) =>
    traceLinks(edgeSearch(edge), edge, period, `${edge.from.name} to ${edge.to.name}`);
  return [...ends.map(endColumn), ...figureColumns(period), { title: "Traces", cell: links }];
}
