// The answer of `/v1/traces/ID/flow`.

/** @typedef {import("../lib/types.js").Schemas} Schemas */
/** @typedef {Schemas["FlowResponse"]} Flow */
/** @typedef {Schemas["FlowTrace"]} FlowTrace */
/** @typedef {Schemas["Handover"]} Handover */
/** @typedef {Schemas["HandoverSpan"]} End */

export {};
