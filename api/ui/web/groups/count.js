// Counts the spans of a query by the values of an attribute.

import { address, scope } from "../lib/address.js";
import { ask, Refusal } from "../lib/api.js";

/** @typedef {{ q: string, key: string, range: URLSearchParams, signal: AbortSignal }} Question */
/** @typedef {{ value: unknown, calls: number, errors: number, seconds: Record<string, number> }} Group */

/** If a node refuses to count all values, up to so many are counted. */
const BUSIEST = 25;
/** The conditions on values must fit into a query, beside those of the page. */
const fits = (/** @type {string} */ text) => new Blob([text]).size <= 4000;

/** @param {Question} question */
export async function countGroups({ q, key, range, signal }) {
  const field = /^[a-z][\w.]*$/i.test(key) ? `.${key}` : `.${JSON.stringify(key)}`;
  /** @type {(query: string) => Promise<import("../lib/types.js").SeriesAnswer>} */
  const instant = (query) => {
    const asked = {
      ...Object.fromEntries(range),
      ...scope(),
      q: query,
      instant: "true",
      exemplars: "0",
    };
    return ask(address("/v1/query/series", asked), { signal });
  };
  let narrowing = "";
  let unnamed = 0;
  const countAll = () => instant(`${spans}${narrowing} | count_over_time() by (${field}, status)`);
  const countBusiest = async () => {
    const { series } = await instant(
      `${spans} | count_over_time() by (${field}) | topk(${BUSIEST})`,
    );
    series.sort((a, b) => (b.samples.at(0)?.value ?? 0) - (a.samples.at(0)?.value ?? 0));
    let values = "";
    for (const { labels } of series) {
      const condition = having(field, Object.values(labels)[0]);
      if (!condition) unnamed += 1;
      else if (fits(values + condition)) values += `(${condition}) || `;
      else break;
    }
    if (values === "") giveUp();
    narrowing = ` | { ${values}false }`;
    return countAll();
  };
  const count = () => countAll().catch(atLimit(countBusiest)).catch(atLimit(giveUp));
  // Every span of a process has the attributes of its resource, so only its requests count.
  const carriers = `{ span${field} != nil || (resource${field} != nil && (kind = server || kind = consumer || span:parentID = "0")) }`;
  let spans = q ? `${q} | { ${field} != nil }` : carriers;
  let counts = await count();
  // A customer is often named only on the first span of a trace.
  const isElsewhere = (q !== "" || Object.keys(scope()).length > 0) && counts.series.length === 0;
  if (isElsewhere) {
    spans = `(${carriers} && (${q || "{}"})) | ${carriers}`;
    counts = await count();
  }
  const answers = [counts];
  /** @type {Map<string, Group>} */
  const groups = new Map();
  for (const {
    labels: { status, ...rest },
    samples,
  } of counts.series) {
    const [[value], calls] = [Object.values(rest), samples.at(0)?.value ?? 0];
    const group = groups.get(JSON.stringify(value)) ?? { value, calls: 0, errors: 0, seconds: {} };
    groups.set(JSON.stringify(value), group);
    group.calls += calls;
    if (status === "error") group.errors += calls;
  }
  for (const [measure, call] of Object.entries({
    avg: "avg_over_time(duration)",
    p95: "quantile_over_time(duration, 0.95)",
    max: "max_over_time(duration)",
  })) {
    const answer = await instant(`${spans}${narrowing} | ${call} by (${field})`);
    answers.push(answer);
    for (const { labels, samples } of answer.series) {
      const group = groups.get(JSON.stringify(Object.values(labels)[0]));
      if (group && samples.length > 0) group.seconds[measure] = samples[0].value;
    }
  }
  return {
    groups: [...groups.values()].filter(({ calls }) => calls > 0),
    spans,
    field,
    isElsewhere,
    narrowing,
    unnamed,
    answers,
  };
}

/**
 * Handles only the refusal of a query that exceeds a limit.
 * @template Result
 * @param {() => Result} handle
 */
function atLimit(handle) {
  return (/** @type {unknown} */ error) => {
    if (error instanceof Refusal && error.status === 400 && error.detail.limit) return handle();
    throw error;
  };
}

/** @returns {never} */
function giveUp() {
  throw new Error(
    "This attribute has too many values to count. Narrow the search or the time range.",
  );
}

/**
 * The condition for the value of a label. TraceQL cannot compare whole lists, so it asks for each element, and excludes
 * the further ones of longer lists.
 * @param {string} field
 * @param {unknown} value
 * @param {unknown[][]} [lists] the other labels
 * @returns {string | null} `null` if it is too long, for an empty list, and for maps and bytes, whose label is `nil`
 */
export function having(field, value, lists = []) {
  const isPlain = (/** @type {unknown} */ one) => one !== "nil" && typeof one !== "object";
  // A label has an integer as text if JavaScript cannot hold it.
  const equals = (/** @type {unknown} */ one) =>
    typeof one === "string" &&
    /^-?[1-9]\d{15,18}$/.test(one) &&
    BigInt.asIntN(64, BigInt(one)) === BigInt(one)
      ? `(${field} = "${one}" || ${field} = ${one})`
      : `${field} = ${JSON.stringify(one)}`;
  const own = [value].flat().filter(isPlain);
  if (own.length === 0) return null;
  const longer = lists.filter((list) => own.every((one) => list.includes(one)));
  const further = new Set(longer.flat().filter((one) => isPlain(one) && !own.includes(one)));
  const condition = [...own.map(equals), ...[...further].map((one) => `!(${equals(one)})`)].join(
    " && ",
  );
  return fits(condition) ? condition : null;
}
