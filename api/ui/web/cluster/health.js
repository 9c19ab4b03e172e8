// Derives the problems of a cluster from its status: whether each one resolves by itself, and the command to run if
// not.

import { counted, dayAndTime, ZONE } from "../lib/format.js";

/**
 * @typedef {object} Node
 * @property {string} node
 * @property {"up" | "draining" | "full" | "down" | "unreachable"} state
 * @property {string} role
 * @property {string} zone
 * @property {string} linkAddress
 * @property {string} httpAddress
 * @property {string | null} version
 * @property {number | null} silentMs
 * @property {number} primaryShards
 * @property {number} inSyncShards
 * @property {number} fillingShards
 * @property {number} neededCopies
 * @property {number} [lostBlocks]
 * @property {number} [damagedBlocks]
 */

/**
 * @typedef {object} Cluster
 * @property {string} cluster
 * @property {string} asked
 * @property {string | null} leader
 * @property {number} shards
 * @property {number} effectiveReplication
 * @property {Node[]} nodes
 * @property {{ shard: number, copies: number }[]} lacking
 * @property {number} lackingCopies
 * @property {number} [lostPieces]
 * @property {{ zone: string }[]} [criticalZones]
 * @property {{ node: string, isThinned: boolean }} [diskShortage]
 * @property {{ since: string | null } | null} lostMajority
 */

/**
 * @typedef {object} Finding
 * @property {string} text
 * @property {string} [advice]
 * @property {string} [command]
 * @property {boolean} isBad whether an operator must act now
 */

/**
 * @param {Cluster} cluster
 * @returns {Finding[]} the worst first; the first one is the page's heading
 */
export function findings(cluster) {
  // The other findings would rest on an outdated state, and their commands need a majority.
  if (cluster.lostMajority) return [noMajority(cluster, cluster.lostMajority.since)];
  const found = [waiting, lastCopies, damagedPages, down, others].flatMap((find) => find(cluster));
  return [...(found.length > 0 ? found : [allIsWell(cluster)]), ...lasting(cluster)];
}

/**
 * @param {Cluster} cluster
 * @returns {Finding}
 */
function allIsWell({ nodes, effectiveReplication }) {
  if (nodes.length === 1) {
    return {
      text: "The node is up.",
      advice: "It is alone, so each shard has one replica. To add a node, create a token for it:",
      command: "spandrel token create --join",
      isBad: false,
    };
  }
  return {
    text: `All ${nodes.length} nodes are up, every shard has ${counted(effectiveReplication, "replica")}.`,
    isBad: false,
  };
}

/**
 * @param {Cluster} cluster
 * @param {string | null} since when the node that answers last heard from a majority
 * @returns {Finding}
 */
function noMajority({ asked, nodes }, since) {
  const names = list(nodes.filter(isSilent));
  const cause = since
    ? `Node ${asked} has heard from no majority since ${dayAndTime(since).slice(0, 16)} ${ZONE}`
    : `Node ${asked} knows no leader that a majority follows`;
  return {
    text: since ? "Most of the nodes that vote cannot be reached." : "The cluster has no leader.",
    advice:
      `${cause}, so the table shows the last known state. No other node takes over a shard, and settings cannot be changed. ` +
      `Do not stop another node.${names ? ` Start ${names} again, or check the network.` : ""}`,
    isBad: true,
  };
}

/**
 * @param {Cluster} cluster
 * @returns {Finding[]}
 */
function waiting({ lacking, shards, nodes }) {
  const count = lacking.filter((shard) => shard.copies === 0).length;
  if (count === 0) return [];
  const names = list(nodes.filter((node) => isDown(node)));
  return [
    {
      text: `${count} of ${counted(shards, "shard")} take no spans.`,
      advice: `All their in-sync replicas are down: exports wait until ${names || "one"} is started again. Nothing that was acknowledged is lost with them.`,
      isBad: true,
    },
  ];
}

/**
 * @param {Cluster} cluster
 * @returns {Finding[]}
 */
function down({ nodes, lacking, effectiveReplication }) {
  const few = lacking.filter((shard) => shard.copies > 0).length;
  return nodes.filter(isDown).map((node) => ({
    text: `Node ${node.node} is down.`,
    advice:
      `${few > 0 ? `${has(few, "shard")} fewer than ${counted(effectiveReplication, "replica")}; the other nodes serve them. ` : ""}` +
      "It catches up by itself once it is started again. If it is lost for good, take it out, and the others copy its data:",
    command: `spandrel node remove ${node.node}`,
    isBad: true,
  }));
}

/**
 * Problems that resolve by themselves, and intended states.
 * @param {Cluster} cluster
 * @returns {Finding[]}
 */
function others({ nodes, lacking, lackingCopies, effectiveReplication, diskShortage }) {
  /** @type {Finding[]} */
  const found = [];
  if (diskShortage) {
    const text = `The retention does not fit the disk of node ${diskShortage.node}.`;
    const advice = diskShortage.isThinned
      ? "Fewer healthy traces are kept, and all failed and slow traces. For details:"
      : "A full disk refuses all spans. For remedies:";
    found.push({ text, advice, command: "spandrel node status", isBad: !diskShortage.isThinned });
  }
  for (const node of nodes) {
    if (node.state === "full") {
      const text = `The disk of node ${node.node} is nearly full.`;
      const advice =
        "It leads no shards until it has room: make the retention shorter or the disk larger.";
      found.push({ text, advice, isBad: true });
    } else if (node.state === "draining") {
      const text = `Node ${node.node} is leaving.`;
      if (node.inSyncShards + node.fillingShards + node.neededCopies > 0) {
        const advice = "It hands over its replicas and its older data. Keep it running.";
        found.push({ text, advice, isBad: false });
      } else {
        const advice = "It has handed over everything. Stop it and take it out:";
        found.push({ text, advice, command: `spandrel node remove ${node.node}`, isBad: false });
      }
    }
  }
  if (!nodes.some(isDown) && lacking.length > 0) {
    const text = `${has(lacking.length, "shard")} fewer than ${counted(effectiveReplication, "replica")}.`;
    found.push({ text, advice: "New replicas are joining.", isBad: false });
  }
  if (lackingCopies > 0 && !nodes.some((node) => node.lostBlocks || node.damagedBlocks)) {
    const text = "Older data is being copied.";
    const advice = `${has(lackingCopies, "piece")} fewer than ${copies(effectiveReplication)}. No action is needed.`;
    found.push({ text, advice, isBad: false });
  }
  return found;
}

/**
 * Losses and risks that remain while all nodes are up.
 * @param {Cluster} cluster
 * @returns {Finding[]}
 */
function lasting({ lostPieces = 0, criticalZones = [] }) {
  const zones = criticalZones.map(({ zone }) => ({
    text: zone ? `Zone ${zone} must not fail.` : "The nodes without a zone must not fail together.",
    advice: "Use three zones. This command says what depends on each:",
    command: "spandrel node status",
    isBad: false,
  }));
  const text = `${has(lostPieces, "piece")} been given up with removed nodes.`;
  const advice = "Answers name their shards and hours until these expire.";
  return lostPieces > 0 ? [{ text, advice, isBad: false }, ...zones] : zones;
}

/** @param {Node} node */
export function isSilent(node) {
  return isDown(node) || node.state === "unreachable";
}

/** @param {Node} node */
function isDown(node) {
  return node.state === "down";
}

/** @param {Node[]} nodes */
function list(nodes) {
  const names = nodes.map((node) => node.node);
  return names.length === 0 ? "" : `node${names.length > 1 ? "s" : ""} ${names.join(", ")}`;
}

/**
 * @param {number} number
 * @param {string} noun
 */
function has(number, noun) {
  return `${counted(number, noun)} ${number === 1 ? "has" : "have"}`;
}

/** @param {number} count */
function copies(count) {
  return count === 1 ? "1 copy" : `${count} copies`;
}

/**
 * @param {Cluster} cluster
 * @returns {Finding[]}
 */
function damagedPages({ nodes }) {
  const affected = nodes.filter(({ damagedBlocks }) => damagedBlocks);
  return affected.map(({ node, damagedBlocks = 0 }) => ({
    text: `Node ${node} has ${counted(damagedBlocks, "block")} with damaged pages.`,
    advice: "Run a repair there. If it fails, it says what else to do:",
    command: "spandrel node repair",
    isBad: true,
  }));
}

/**
 * @param {Cluster} cluster
 * @returns {Finding[]}
 */
function lastCopies({ nodes }) {
  const affected = nodes.filter(({ lostBlocks }) => lostBlocks);
  return affected.map(({ node, lostBlocks = 0 }) => ({
    text: `Node ${node} has lost ${counted(lostBlocks, "block")} with traces that no other node has.`,
    advice: "Stop it and put each file back unless a new one has its name, or give them up there:",
    command: "spandrel node repair --i-accept-loss",
    isBad: true,
  }));
}
