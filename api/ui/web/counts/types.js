// The answers of `/v1/services/statistics` and `/v1/services/map`.

/** @typedef {import("../lib/types.js").Schemas} Schemas */
/** @typedef {Schemas["StatisticsResponse"]} Statistics */
/** @typedef {Schemas["StatisticsSteps"]} StepValues */
/** @typedef {Schemas["MapResponse"]} ServiceMap */
/** @typedef {Schemas["MapNode"]} MapNode */

/** @typedef {Schemas["StatisticsSeries"] & { aroundNumbers?: string[] }} Series with the common parts of the operations that the page has folded */
/** @typedef {Pick<Series, "namespace" | "environment">} Scope A part is empty if the resource lacks it. */
/** @typedef {Scope & Pick<Series, "service" | "operation" | "version" | "aroundNumbers">} Group The spans of a service, or a part of them. */
/** @typedef {Omit<Schemas["MapEdge"], "from" | "to">} Figures of an edge or a series */
/** @typedef {Figures & { from: MapNode, to: MapNode }} Edge An edge with its ends in place of their ids. */

export {};
