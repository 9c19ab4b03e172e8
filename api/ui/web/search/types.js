// The answer of `/v1/traces/differences`.

/** @typedef {import("../lib/types.js").Schemas} Schemas */
/** @typedef {Schemas["DifferencesResponse"]} Differences */
/** @typedef {Schemas["DifferingAttribute"]} Difference */
/** @typedef {Schemas["ExampleSpan"]} ExampleSpan */
/** @typedef {Schemas["FailureGroup"]} FailureGroup */
/** @typedef {Schemas["RepeatedCall"]} RepeatedCall */
/** @typedef {Schemas["SelectedOperation"]} SelectedOperation */

/**
 * Runs the query of a finding, with another selection if one is given.
 * @typedef {(query: string, selected?: string) => void} Narrow
 */

export {};
