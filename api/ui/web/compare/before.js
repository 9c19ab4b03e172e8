// Offers usual traces of the versions that ran before those of trace B.

import { address, parameters } from "../lib/address.js";
import { ask } from "../lib/api.js";
import { element, foreign, oneLine } from "../lib/dom.js";
import { isHealthy, usualTrace } from "./usual.js";

/** @typedef {Record<string, string | undefined>} Resource */

const DAY_MS = 86_400_000;
/** The node counts at most this many named services. */
const MAX_SERVICES = 32;
/** Each offer costs a search. */
const MAX_OFFERS = 3;
const [NAME, VERSION] = ["service.name", "service.version"];
const SAME = [NAME, "service.namespace", "deployment.environment.name", "deployment.environment"];

/**
 * @param {import("./table.js").Comparison} comparison
 * @param {AbortSignal} signal
 */
export async function versionsBefore({ a, b, rows }, signal) {
  /** @type {(path: string, values: string[][]) => Promise<any>} */
  const get = (path, values) => ask(address(path, new URLSearchParams(values)), { signal });
  const spans = new Map(
    rows.flatMap((row) => (row.b?.exampleSpan ? [[row.service, row.b.exampleSpan]] : [])),
  );
  const from = new Date(Date.parse(b.startTime) - DAY_MS).toISOString();
  const day = Object.entries({ from, to: b.startTime });
  const services = [...spans.keys()].slice(0, MAX_SERVICES).map((name) => ["service", name]);
  /** @type {import("../counts/types.js").Statistics} */
  const { series } = await get("/v1/services/statistics", [...day, ...services, ["by", "version"]]);
  const changed = [...spans].filter(
    ([name]) => series.filter(({ service }) => service === name).length > 1,
  );
  const via = parameters().get("via");
  const offers = [];
  for (const [service, span] of changed.slice(0, MAX_OFFERS)) {
    const own = resourceOf(await get(`/v1/traces/${b.traceId}/spans`, [["span", span]]), service);
    if (!own?.[VERSION]) continue;
    const search = Object.entries({ q: otherVersions(b, own, via), limit: "200", hints: "false" });
    /** @type {import("../lib/types.js").SearchAnswer} */
    const { traces } = await get("/v1/traces/search", [...day, ...search]);
    const healthy = traces.filter(isHealthy);
    const usual = usualTrace(healthy.filter((one) => versionOf(one) === versionOf(healthy[0])));
    if (!usual) continue;
    const old = ["a usual trace of version ", foreign(oneLine(String(versionOf(usual))))];
    const href = address("/compare", { a: usual.traceId, b: b.traceId, via });
    const offer =
      usual.traceId === a.traceId
        ? ["A is ", ...old]
        : [element("a", { href }, "Compare with ", ...old)];
    offers.push(
      element(
        "p",
        {},
        "B ran on ",
        foreign(oneLine(`${service} ${own[VERSION]}`)),
        ". ",
        ...offer,
        ".",
      ),
    );
  }
  return offers;
}

/** @param {import("../lib/types.js").FoundTrace} trace */
const versionOf = ({ spanSets }) => spanSets?.[0]?.spans[0]?.fields[`resource.${VERSION}`];

/**
 * @param {import("../lib/types.js").SpansAnswer} answer
 * @param {string} service
 * @returns {Resource | undefined}
 */
function resourceOf({ resourceSpans = [] }, service) {
  return resourceSpans
    .map(({ resource }) => resource?.attributes ?? [])
    .map((pairs) => Object.fromEntries(pairs.map(({ key, value }) => [key, value?.stringValue])))
    .find((resource) => resource[NAME] === service);
}

/**
 * TraceQL for the same request in the same environment.
 * @param {import("./table.js").Head} trace
 * @param {Resource} own
 * @param {string | null} via its GraphQL operation
 */
function otherVersions({ rootService, rootName }, own, via) {
  const conditions = [
    `trace:rootService = ${JSON.stringify(rootService)}`,
    `trace:rootName = ${JSON.stringify(rootName)}`,
    ...SAME.filter((key) => own[key]).map((key) => `resource.${key} = ${JSON.stringify(own[key])}`),
    `resource.${VERSION} != ${JSON.stringify(own[VERSION])}`,
  ];
  const spans = `{ ${conditions.join(" && ")} }`;
  // The last step leaves only the spans that have the version.
  return via ? `({ name = ${JSON.stringify(via)} } && ${spans}) | ${spans}` : spans;
}
