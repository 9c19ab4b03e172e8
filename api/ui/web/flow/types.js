// The answer of `/v1/traces/ID/flow` (`api/src/dto/flow.rs`).

/**
 * @typedef {object} FlowTrace An absent trace has no fields after `state`.
 * @property {string} traceId
 * @property {number} distance negative upstream
 * @property {"open" | "kept" | "dropped" | "absent"} state
 * @property {string} [rootService]
 * @property {boolean} [rootIsGuessed]
 * @property {string} [rootOperation]
 * @property {string} [startTime]
 * @property {number} [durationMs]
 * @property {number} [errorCount]
 */

/**
 * @typedef {object} End of a handover
 * @property {string} traceId
 * @property {string} spanId
 * @property {string} service
 * @property {string | null} time the end of the sending span, or the start of the receiving one
 */

/**
 * @typedef {object} Handover
 * @property {End} from
 * @property {End} to
 * @property {"link" | "parent"} via
 * @property {string} queue
 * @property {number | null} waitMs
 */

/**
 * @typedef {object} Flow
 * @property {FlowTrace[]} traces
 * @property {Handover[]} handovers
 * @property {boolean} isCut
 * @property {import("../lib/types.js").Receipt} receipt
 */

export {};
