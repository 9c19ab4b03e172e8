// The answer of `/v1/explain`, as far as the page reads it.

/**
 * @typedef {{ traceId: string, spanId: string, kind: number }} Example
 * @typedef {{ from: string, to: string, traces: number, read: number, withDropped: boolean }} Period
 * @typedef {{ calls: number, errors: number, totalMs: number, criticalMs: number }} Calls
 * @typedef {{ rate: number, errorShare: number, meanMs: number }} Requests
 * @typedef {{ depth: number, peer?: string, isGap: boolean, isCause: boolean } & Compared<Calls>} Row
 */

/**
 * @template Figures
 * @typedef {{ service: string, operation: string, before: Figures | null, after: Figures | null }} Compared
 */

/**
 * @typedef {object} Cause
 * @property {string} service
 * @property {string} summary
 * @property {number} requestShare
 * @property {Example | null} example
 * @property {Example | null} baselineExample
 * @property {string | null} query
 */

/**
 * @typedef {object} Explanation
 * @property {"changed" | "unchanged" | "too_few_traces"} verdict
 * @property {string} summary
 * @property {Cause[]} causes
 * @property {Period} period
 * @property {Period} baseline
 * @property {Compared<Requests>[]} operations
 * @property {Row[]} tree
 * @property {string[]} hints
 * @property {boolean} isCut
 * @property {import("../lib/types.js").Receipt} receipt
 */

export {};
