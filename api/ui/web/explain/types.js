// The answer of `/v1/explain`.

/** @typedef {import("../lib/types.js").Schemas} Schemas */
/** @typedef {Schemas["Explanation"]} Explanation */
/** @typedef {Schemas["Cause"]} Cause */
/** @typedef {Schemas["ExampleSpan"]} Example */
/** @typedef {Schemas["ExplainedPeriod"]} Period */
/** @typedef {Schemas["CallFigures"]} Calls */
/** @typedef {Schemas["RequestFigures"]} Requests */
/** @typedef {Schemas["CallRow"]} Row */

/**
 * @template Figures
 * @typedef {{ service: string, operation: string, before: Figures | null, after: Figures | null }} Compared
 */

export {};
