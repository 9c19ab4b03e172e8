// Draws the map: nodes as elements, so that services are links, above a picture of the edges.

import { errorShare, FAILING_SHARE, millis, shareText } from "../counts/columns.js";
import { typeText } from "../counts/edges.js";
import { mapAddress, nameOf, nodeText, serviceAddress } from "../counts/names.js";
import { shape } from "../counts/svg.js";
import { element, oneLine } from "../lib/dom.js";
import { counted } from "../lib/format.js";
import { amount } from "../search/series/scale.js";
import { arrange } from "./layout.js";

/** @typedef {import("../counts/types.js").Edge} Edge */
/** @typedef {import("../counts/types.js").MapNode} MapNode */
/** @typedef {import("./layout.js").Slot} Slot */

/** Pixels of a node, of the gap between two columns, and of an arrow's head. */
const [WIDTH, HEIGHT] = [184, 58];
const [LEAST_GAP, MOST_GAP] = [48, 140];
const HEAD = 8;
/** A drawing that is too wide shrinks as long as its names stay legible, and then scrolls. */
const LEAST_ZOOM = 0.85;
/** An edge that points left runs this much lower, so that it does not hide its opposite. */
const BACK_OFFSET = 12;
/** Room above the first row and beside the last column for the loop of a service that calls itself. */
const MARGIN = 8;

/**
 * @param {ReturnType<typeof import("./layout.js").choose>} part
 * @param {string | null} focus the name of a service
 * @param {number} room the width of the page
 * @param {{ edges: Edge[], seconds: number }} counts all edges, and the length of their time range
 */
export function drawing(part, focus, room, { edges, seconds }) {
  const { slots, routes, columns, height } = arrange(part);
  const free = Math.floor((room - MARGIN - columns * WIDTH) / Math.max(1, columns - 1));
  const pitch = WIDTH + Math.min(Math.max(free, LEAST_GAP), MOST_GAP);
  const size = { width: (columns - 1) * pitch + WIDTH + MARGIN, height: height + MARGIN };
  const most = Math.max(...part.edges.map(({ calls }) => calls));
  const arrows = part.edges.map((edge, at) => {
    const isBack = routes[at][0] !== slots.get(edge.from);
    return arrow(
      edge,
      most,
      edge.from === edge.to ? loop(routes[at][0], pitch) : line(routes[at], isBack, pitch),
    );
  });
  /** @param {MapNode | null} node */
  const highlight = (node) => {
    for (const [at, { from, to }] of part.edges.entries()) {
      arrows[at].classList.toggle("faded", node !== null && from !== node && to !== node);
    }
  };
  const boxes = [...slots].map(([node, { column, y }]) => {
    const made = box(node, focus, figures(node, edges, seconds));
    place(made, {
      left: column * pitch,
      top: MARGIN + y - HEIGHT / 2,
      width: WIDTH,
      height: HEIGHT,
    });
    for (const event of ["pointerenter", "focus"])
      made.addEventListener(event, () => highlight(node));
    for (const event of ["pointerleave", "blur"])
      made.addEventListener(event, () => highlight(null));
    return made;
  });
  const picture = shape("svg", { ...size, "aria-hidden": "true" }, ...arrows.toReversed());
  const sheet = element("div", { class: "sheet" }, picture, ...boxes);
  place(sheet, size);
  sheet.style.zoom = String(Math.min(Math.max(room / (size.width + 1), LEAST_ZOOM), 1));
  return sheet;
}

/**
 * @param {HTMLElement} target
 * @param {Record<string, number>} pixels
 */
function place(target, pixels) {
  for (const [name, value] of Object.entries(pixels)) target.style.setProperty(name, `${value}px`);
}

/**
 * The type of a node, and the calls that it gets. Percentiles do not add up, but the greatest is a bound.
 * @param {MapNode} node
 * @param {Edge[]} edges
 * @param {number} seconds
 */
function figures(node, edges, seconds) {
  const incoming = edges.filter(({ to }) => to === node);
  const calls = incoming.reduce((sum, edge) => sum + edge.calls, 0);
  if (calls === 0) return [element("small", {}, typeText(node))];
  const share = incoming.reduce((sum, edge) => sum + edge.errors, 0) / calls;
  const rate = amount(Number((calls / seconds).toPrecision(2)), "perSecond");
  const p95 = millis(Math.max(...incoming.map((edge) => edge.p95Ms)));
  const errors = element(
    "span",
    { class: share >= FAILING_SHARE && "error" },
    `${shareText(share)} failed`,
  );
  return [
    element("small", {}, `${typeText(node)} · ${rate}`),
    element("small", {}, errors, ` · p95 ${incoming.length > 1 ? "≤ " : ""}${p95}`),
  ];
}

/**
 * A click puts a service into focus, and a second one opens its page.
 * @param {MapNode} node
 * @param {string | null} focus
 * @param {Node[]} lines
 */
function box(node, focus, lines) {
  const content = [nameOf(nodeText(node)), ...lines];
  const style = `node ${node.type}`;
  if (node.type !== "service") return element("div", { class: style }, ...content);
  const isFocus = node.name === focus;
  const href = isFocus ? serviceAddress(node.name, node) : mapAddress(node.name, node);
  return element("a", { class: style, href, "aria-current": isFocus && "true" }, ...content);
}

/**
 * @param {Edge} edge
 * @param {number} most the calls of the busiest edge
 * @param {{ path: string, head: string }} course
 */
function arrow(edge, most, { path, head }) {
  const share = errorShare(edge);
  const facts = `${counted(edge.calls, "call")}, ${shareText(share)} errors, p95 about ${millis(edge.p95Ms)}`;
  const waited = edge.callerP95Ms ? `, and ${millis(edge.callerP95Ms)} for the caller` : "";
  return shape(
    "g",
    { class: share >= FAILING_SHARE ? "edge failing" : "edge" },
    shape(
      "title",
      {},
      `From ${oneLine(nodeText(edge.from))}\nto ${oneLine(nodeText(edge.to))}\n${facts}${waited}`,
    ),
    shape("path", { d: path, "stroke-width": (1 + 2 * Math.sqrt(edge.calls / most)).toFixed(1) }),
    shape("path", { class: "head", d: head }),
  );
}

/**
 * @param {Slot[]} slots from left to right
 * @param {boolean} isBack whether the edge points left
 * @param {number} pitch the distance of columns
 */
function line(slots, isBack, pitch) {
  const last = slots.length - 1;
  const points = slots.map((slot, at) => ({
    x: slot.column * pitch,
    y: MARGIN + slot.y + (isBack && (at === 0 || at === last) ? BACK_OFFSET : 0),
  }));
  const parts = points.slice(1).map(({ x, y }, at) => {
    const before = points[at];
    const start = before.x + WIDTH + (isBack && at === 0 ? HEAD : 0);
    const end = x - (!isBack && at + 1 === last ? HEAD : 0);
    const middle = (start + end) / 2;
    return `${at === 0 ? "M" : "L"}${start} ${before.y}C${middle} ${before.y} ${middle} ${y} ${end} ${y}`;
  });
  const { x, y } = points[isBack ? 0 : last];
  const head = `M${isBack ? x + WIDTH : x} ${y}l${isBack ? HEAD : -HEAD} -4.5v9z`;
  return { path: parts.join(""), head };
}

/**
 * The edge of a service that calls itself goes round its upper right corner.
 * @param {Slot} slot
 * @param {number} pitch
 */
function loop({ column, y }, pitch) {
  const [right, top] = [column * pitch + WIDTH, MARGIN + y - HEIGHT / 2];
  return {
    path: `M${right} ${top + 8}c10 0 8 -20 -4 -20c-6 0 -10 1 -10 5`,
    head: `M${right - 14} ${top}l-4.5 -${HEAD}h9z`,
  };
}
