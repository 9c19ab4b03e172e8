// The answer of `/v1/traces/differences`.

/** @typedef {{ traceId: string, spanId: string, kind: number }} ExampleSpan */

/**
 * @typedef {object} Difference
 * @property {string} key
 * @property {string} value
 * @property {string | null} service
 * @property {number} selectedShare
 * @property {number} otherShare
 * @property {boolean} isPart
 * @property {string} [excerpt]
 * @property {Difference[]} [alike]
 * @property {string} [query]
 */

/**
 * @typedef {object} FailureGroup
 * @property {string} service
 * @property {string} operation
 * @property {string} description
 * @property {number} traces
 * @property {string} firstTime
 * @property {ExampleSpan} example
 * @property {string | null} query
 */

/**
 * @typedef {object} RepeatedCall
 * @property {string} rootService
 * @property {string} rootOperation
 * @property {string} service
 * @property {string} operation
 * @property {string} statement
 * @property {number} foundIn
 * @property {number} read
 * @property {number} times
 * @property {number} durationMs
 * @property {number} traceDurationMs
 * @property {ExampleSpan} example
 * @property {string | null} query
 */

/**
 * @typedef {object} SelectedOperation
 * @property {string} service
 * @property {string} operation
 * @property {number} selected
 * @property {number} others
 * @property {string | null} query
 */

/**
 * @typedef {object} Differences
 * @property {{ traces: number, read: number }} selected
 * @property {{ traces: number, read: number }} others
 * @property {string} [othersQuery]
 * @property {boolean} isEstimate
 * @property {number} compared
 * @property {Difference[]} attributes
 * @property {SelectedOperation[]} operations
 * @property {FailureGroup[]} failures
 * @property {boolean} failuresAreExact
 * @property {RepeatedCall[]} repeats
 * @property {import("../lib/types.js").Receipt} receipt
 */

/**
 * Runs the query of a finding, with another selection if one is given.
 * @typedef {(query: string, selected?: string) => void} Narrow
 */

export {};
