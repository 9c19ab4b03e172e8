// Responses of the node. `npm run check` generates openapi.d.ts from docs/reference/openapi.json.

/**
 * The file allows `null` in optional fields, but the node leaves these out instead.
 * @template T
 * @typedef {unknown extends T ? T : { [K in keyof T]: Sent<Exclude<T[K], undefined extends T[K] ? null : never>> }} Sent
 */

/** @typedef {Sent<import("../../openapi.js").components["schemas"]>} Schemas */
/** @typedef {Partial<Schemas["ErrorDetail"]> & { code: string, message: string }} ErrorDetail Pages make some too. */
/** @typedef {Schemas["Decision"]} Decision */
/** @typedef {Schemas["MissingPart"]} MissingPart */
/** @typedef {Schemas["Receipt"]} Receipt */
/** @typedef {Schemas["RowColumns"]} Columns */
/** @typedef {Schemas["AnnotatedOutline"]} TraceOutline */
/** @typedef {Schemas["OutlineGap"]} Gap */
/** @typedef {Schemas["FoundSpans"]} FoundSpans */
/** @typedef {Schemas["FailedSpan"]} FailedSpan */
/** @typedef {Schemas["MatchedSpan"]} MatchedSpan */
/** @typedef {Schemas["SpanSet"]} SpanSet */
/** @typedef {Schemas["FoundTrace"]} FoundTrace */
/** @typedef {Schemas["SearchResponse"]} SearchAnswer */
/** @typedef {Schemas["Reading"]} Reading */
/** @typedef {Schemas["QueryFault"]} QueryError */
/** @typedef {Schemas["Completions"]} Completion */
/** @typedef {Schemas["Series"]} Series */
/** @typedef {Schemas["SeriesResponse"]} SeriesAnswer */
/** @typedef {Schemas["DistributionResponse"]} Distribution */
/** @typedef {unknown} Value of a field, an aggregate or a label */

// The OpenAPI file does not describe OTLP.

/**
 * @typedef {object} AnyValue in OTLP's JSON: one of these is set
 * @property {string} [stringValue]
 * @property {boolean} [boolValue]
 * @property {string | number} [intValue]
 * @property {string | number} [doubleValue]
 * @property {string} [bytesValue]
 * @property {{ values?: AnyValue[] }} [arrayValue]
 * @property {{ values?: KeyValue[] }} [kvlistValue]
 */

/** @typedef {{ key: string, value?: AnyValue }} KeyValue */

/**
 * @typedef {object} SpanEvent
 * @property {string} timeUnixNano
 * @property {string} [name]
 * @property {KeyValue[]} [attributes]
 */

/**
 * @typedef {object} SpanLink
 * @property {string} traceId
 * @property {string} spanId
 * @property {KeyValue[]} [attributes]
 */

/**
 * @typedef {object} Span
 * @property {string} traceId
 * @property {string} spanId
 * @property {string} name
 * @property {number} [kind]
 * @property {string} startTimeUnixNano
 * @property {string} [endTimeUnixNano]
 * @property {KeyValue[]} [attributes]
 * @property {SpanEvent[]} [events]
 * @property {SpanLink[]} [links]
 * @property {{ code?: number, message?: string }} [status]
 * @property {string} [traceState]
 */

/**
 * @typedef {object} SpansAnswer
 * @property {{
 *   resource?: { attributes?: KeyValue[] },
 *   scopeSpans?: { scope?: { name?: string, version?: string }, spans?: Span[] }[]
 * }[]} [resourceSpans]
 */

export {};
