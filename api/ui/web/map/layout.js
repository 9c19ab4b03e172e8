// Chooses the part of the map that is drawn, and places it. The node's columns and rows give the order of the nodes,
// but not their places: the drawing may lack most nodes, and needs lanes for edges that skip a column.

/** @typedef {import("../counts/types.js").Edge} Edge */
/** @typedef {import("../counts/types.js").MapNode} MapNode */

/**
 * @typedef {object} Slot The place of a node in its column, or of an edge that passes through the column.
 * @property {number} column
 * @property {number} y of its middle
 * @property {number} height with the space around it
 * @property {Slot[]} left its neighbours
 * @property {Slot[]} right
 */

/** More nodes or edges than these cannot be followed by eye. */
const MAX_NODES = 40;
const MAX_EDGES = 80;
/** Pixels of a node with the space around it, and of the lane of an edge. */
const NODE_SLOT = 72;
const LANE = 12;
/** Rounds in which slots move towards their neighbours. */
const SWEEPS = 4;

/**
 * The busiest edges that fit.
 * @param {Edge[]} edges the busiest first
 */
export function choose(edges) {
  /** @type {Set<MapNode>} */
  const nodes = new Set();
  const chosen = [];
  for (const edge of edges) {
    const added = new Set([edge.from, edge.to].filter((node) => !nodes.has(node)));
    if (nodes.size + added.size > MAX_NODES) continue;
    for (const node of added) nodes.add(node);
    if (chosen.push(edge) === MAX_EDGES) break;
  }
  return { nodes: [...nodes].sort(byPlace), edges: chosen };
}

/** @type {(a: MapNode, b: MapNode) => number} */
const byPlace = (a, b) => a.column - b.column || a.row - b.row;

/** @type {(column: number, y: number, height: number) => Slot} */
const slotAt = (column, y, height) => ({ column, y, height, left: [], right: [] });

/**
 * @param {ReturnType<typeof choose>} part
 * @returns the slot of each node, and the slots of each edge from left to right
 */
export function arrange({ nodes, edges }) {
  const slots = new Map(nodes.map((node) => [node, slotAt(0, node.row, NODE_SLOT)]));
  const slotOf = (/** @type {MapNode} */ node) => /** @type {Slot} */ (slots.get(node));
  const ends = edges.map(({ from, to }) => [from, to].sort(byPlace));
  for (const [left, right] of ends.toSorted((a, b) => byPlace(a[0], b[0]))) {
    if (left === right) continue;
    slotOf(right).column = Math.max(slotOf(right).column, slotOf(left).column + 1);
  }
  const routes = ends.map(([left, right]) => route(slotOf(left), slotOf(right)));
  const all = [...new Set([...slots.values(), ...routes.flat()])];
  const length = Math.max(...all.map(({ column }) => column)) + 1;
  const columns = Array.from({ length }, (_, at) => all.filter(({ column }) => column === at));
  for (let sweep = 0; sweep < SWEEPS; sweep += 1) {
    for (const column of columns.toReversed()) settle(column, sweep === 0 ? "left" : "right");
    for (const column of columns) settle(column, "left");
  }
  const top = Math.min(...all.map(({ y, height }) => y - height / 2));
  for (const slot of all) slot.y = Math.round(slot.y - top);
  const height = Math.max(...all.map((slot) => slot.y + slot.height / 2));
  return { slots, routes, columns: length, height };
}

/**
 * Joins two slots by a lane in each column between them.
 * @param {Slot} first
 * @param {Slot} last
 */
function route(first, last) {
  const slots = [first];
  for (let column = first.column + 1; column <= last.column; column += 1) {
    const next = column === last.column ? last : slotAt(column, first.y, LANE);
    const before = slots[slots.length - 1];
    before.right.push(next);
    next.left.push(before);
    slots.push(next);
  }
  return slots;
}

/**
 * Moves each slot to the mean height of its neighbours on one side. Slots that would overlap form a stack, which stands
 * at the mean of their wishes.
 * @param {Slot[]} column
 * @param {"left" | "right"} side
 */
function settle(column, side) {
  for (const slot of column) {
    const near = slot[side];
    if (near.length > 0) slot.y = near.reduce((sum, { y }) => sum + y, 0) / near.length;
  }
  column.sort((a, b) => a.y - b.y);
  /** @type {{ slots: Slot[], top: number, height: number }[]} */
  const stacks = [];
  for (const slot of column) {
    let stack = { slots: [slot], top: slot.y - slot.height / 2, height: slot.height };
    for (
      let above = stacks.at(-1);
      above && above.top + above.height > stack.top;
      above = stacks.at(-1)
    ) {
      stacks.pop();
      const slots = [...above.slots, ...stack.slots];
      const wishes =
        above.top * above.slots.length + (stack.top - above.height) * stack.slots.length;
      stack = { slots, top: wishes / slots.length, height: above.height + stack.height };
    }
    stacks.push(stack);
  }
  for (let { slots, top } of stacks) {
    for (const slot of slots) {
      slot.y = top + slot.height / 2;
      top += slot.height;
    }
  }
}
