// Responses of the node. docs/reference/api.md lists the routes.

/**
 * @typedef {object} ErrorDetail
 * @property {string} code
 * @property {string} message
 * @property {string | null} [field] the parameter at fault
 * @property {number | null} [from] the place of an error in a query
 * @property {number | null} [to]
 * @property {number | null} [retryAfterMs]
 * @property {string} [reason] why a trace is absent: `dropped` or `unknown`
 * @property {string} [retainedSince]
 * @property {Decision} [decision]
 */

/**
 * @typedef {object} Decision
 * @property {string} verdict
 * @property {string} policy
 * @property {string} [limitedBy]
 * @property {string} trigger
 * @property {number} policyVersion
 * @property {number} probability
 * @property {string} decidedAt
 * @property {string | null} recoverableUntil
 */

/**
 * @typedef {object} MissingPart
 * @property {string} node
 * @property {number[]} shards
 * @property {string} from
 * @property {string} to
 * @property {string} reason
 */

/**
 * @typedef {object} Receipt
 * @property {boolean} complete
 * @property {string} from
 * @property {string} to
 * @property {MissingPart[]} missing
 * @property {{ archives: number }} [cold] the reads of the cold tier
 * @property {boolean} [storeUnchecked] the node has not reached its cold store since its start
 * @property {boolean} [mayLackDrops] a kept trace may lack spans that were dropped at first
 */

/**
 * @typedef {object} Columns of the rows of a trace, in display order
 * @property {string} id 16 hexadecimal digits per row
 * @property {number[]} parent
 * @property {number[]} startNanos
 * @property {number[]} durationNanos
 * @property {number[]} ownNanos
 * @property {number[]} service
 * @property {number[]} name
 * @property {number[]} kind
 * @property {number[]} flags
 * @property {number[]} clockNanos
 */

/**
 * @typedef {object} TraceOutline
 * @property {string} traceId
 * @property {"open" | "kept" | "dropped"} state
 * @property {boolean} complete
 * @property {MissingPart[]} missing
 * @property {Decision | null} decision
 * @property {number} spanCount
 * @property {string} startTime
 * @property {number} durationNanos
 * @property {number} errorCount
 * @property {number} leftOutSpans
 * @property {number} spansAhead
 * @property {boolean} [cold] whether spans come from archives
 * @property {string[]} [cutBy] the limits that have cut the trace
 * @property {string[]} services
 * @property {string[]} names
 * @property {{ row: number, description: string } | null} firstError
 * @property {{ row: number[], fromNanos: number[], toNanos: number[] }} criticalPath
 * @property {string | null} noCriticalPath
 * @property {{ row: number[], count: number[], totalNanos: number[] }} folds
 * @property {string[]} [labels] the hosts with paths, and the statements, of calls
 * @property {number[]} [rowLabels] for each row the index of its label, or -1
 * @property {{ row: number, attempts: number }[]} [recovered]
 * @property {Gap[]} [gaps]
 * @property {number | null} [requestNanos] the duration of the root, if the trace lasts clearly longer
 * @property {Columns} spans
 */

/**
 * @typedef {object} Gap a long time in which no span of a trace runs
 * @property {number} fromNanos
 * @property {number} toNanos
 * @property {boolean} isQueue
 * @property {string} queue
 * @property {number} waitNanos
 */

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

/** @typedef {{ spans: string[], kinds: number[], isCut: boolean }} FoundSpans */

/** @typedef {string | number | boolean | null | unknown[]} Value of a field, an aggregate or a label */

/**
 * @typedef {object} MatchedSpan
 * @property {string} spanId
 * @property {string} service
 * @property {string} name
 * @property {string} status
 * @property {string} startTime
 * @property {number} durationMs
 * @property {Record<string, Value | undefined>} fields those that the query names
 */

/**
 * @typedef {object} SpanSet
 * @property {number} matched the number of all its spans
 * @property {Record<string, Value | undefined>} attributes the values of `by` and of aggregates
 * @property {MatchedSpan[]} spans the first ones
 */

/**
 * @typedef {object} FoundTrace
 * @property {string} traceId
 * @property {string} rootService
 * @property {boolean} [rootIsGuessed]
 * @property {string} rootOperation
 * @property {string} startTime
 * @property {number} durationMs
 * @property {string} status
 * @property {number} spanCount
 * @property {number} errorCount
 * @property {"open" | "kept" | "dropped"} state
 * @property {string} policy
 * @property {number} probability
 * @property {string[]} [cutBy] the limits that have cut the trace
 * @property {FailedSpan | null} [failedIn]
 * @property {SpanSet[]} [spanSets]
 */

/**
 * @typedef {object} SearchAnswer
 * @property {FoundTrace[]} traces
 * @property {string | null} nextCursor
 * @property {string} [restBefore] the next pages cover the traces that start before this time
 * @property {Receipt} receipt
 * @property {string[]} [hints] reasons for a small result
 * @property {{ hint: string, query: string }[]} [suggestions] the queries that hints propose
 */

/**
 * @typedef {object} Reading of typed text and of search parameters
 * @property {"trace" | "search" | "series"} kind
 * @property {string | null} [traceId]
 * @property {string} query as TraceQL
 * @property {boolean} [textIsQuery] whether the text is a whole query
 * @property {boolean} [isComparison]
 */

/** @typedef {{ message: string, from: number, to: number }} QueryError */

/**
 * @typedef {object} Completion
 * @property {number} from the part of the text that an item replaces
 * @property {number} to
 * @property {{ text: string, kind: string }[]} items
 * @property {QueryError | null} error
 * @property {boolean} textIsQuery whether the text is read as a whole query, valid or not
 */

/**
 * @typedef {object} Series
 * @property {Record<string, Value | undefined>} labels
 * @property {{ time: string, value: number }[]} samples
 * @property {{ traceId: string, spanId: string, time: string, value: number }[]} exemplars
 */

/**
 * @typedef {object} SeriesAnswer
 * @property {Series[]} series
 * @property {number} stepMs
 * @property {string} [runningFrom]
 * @property {"seconds" | "perSecond" | ""} unit
 * @property {boolean} isEstimate
 * @property {string[]} [hints]
 * @property {SearchAnswer["suggestions"]} [suggestions]
 * @property {Receipt} receipt
 */

/**
 * @typedef {object} Distribution
 * @property {string} from
 * @property {string} to
 * @property {number} columnMs
 * @property {number[]} rowsMs
 * @property {number[][]} cells column, row, traces, failed
 * @property {number} traces
 * @property {number} failed
 * @property {number} slowMs
 * @property {boolean} isEstimate
 * @property {Receipt} receipt
 */

/** @typedef {{ spanId: string, kind: number, service: string, operation: string, description: string }} FailedSpan */

export {};
