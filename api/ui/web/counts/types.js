// The answers of `/v1/services/statistics` and `/v1/services/map` (`api/src/dto/services.rs`).

/**
 * @typedef {object} Figures The percentiles are estimates.
 * @property {number} calls
 * @property {number} errors
 * @property {number} p50Ms
 * @property {number} p95Ms
 * @property {number} p99Ms
 */

/**
 * @typedef {object} Group The spans of a service, or a part of them.
 * @property {string} service
 * @property {string} [operation]
 * @property {string} [version] empty if the resource has none
 */

/** @typedef {{ calls: number[], errors: number[], p95Ms: (number | null)[] }} StepValues */
/** @typedef {Group & Figures & { meanMs: number, steps?: StepValues }} Series */

/**
 * @typedef {object} Statistics
 * @property {Series[]} series the busiest first
 * @property {number} [stepMs]
 * @property {boolean} isCut
 * @property {import("../lib/types.js").Receipt} receipt
 */

/**
 * @typedef {object} MapNode
 * @property {string} id
 * @property {string} type `service`, `queue`, `database`, `external`, `user` or `unknown`
 * @property {string} name
 * @property {number} column
 * @property {number} row
 */

/**
 * @typedef {object} ServiceMap
 * @property {MapNode[]} nodes
 * @property {(Figures & { from: string, to: string })[]} edges the busiest first
 * @property {boolean} isCut
 * @property {import("../lib/types.js").Receipt} receipt
 */

/** @typedef {Figures & { from: MapNode, to: MapNode }} Edge An edge with its ends in place of their ids. */

export {};
