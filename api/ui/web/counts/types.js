// The answers of `/v1/services/statistics` and `/v1/services/map` (`api/src/dto/services.rs`).

/**
 * @typedef {object} Figures The percentiles are estimates.
 * @property {number} calls
 * @property {number} errors
 * @property {number} p50Ms
 * @property {number} p95Ms
 * @property {number} p99Ms
 * @property {number} [callerP50Ms] of an edge, as its caller saw it
 * @property {number} [callerP95Ms]
 * @property {number} [callerP99Ms]
 */

/** @typedef {{ namespace?: string, environment?: string }} Scope A part is empty if the resource lacks it. */

/**
 * @typedef {object} Group The spans of a service, or a part of them.
 * @property {string} service
 * @property {string} [operation]
 * @property {string} [version] empty if the resource has none
 * @property {string} [namespace]
 * @property {string} [environment]
 * @property {string[]} [aroundNumbers] the common parts of the operations that the page has folded
 */

/** @typedef {{ calls: number[], errors: number[], p95Ms: (number | null)[] }} StepValues */
/** @typedef {Group & Figures & { meanMs: number, histogram: { upToMs: number, calls: number }[], steps?: StepValues }} Series */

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
 * @property {string} [namespace]
 * @property {string} [environment]
 * @property {string} [address] such as `@cache.internal` or `:8443`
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
