// The searches for the failed and the slow traces behind a row of counts.

import { address } from "../lib/address.js";
import { element, oneLine } from "../lib/dom.js";
import { duration } from "../lib/format.js";
import { OTHER } from "./names.js";

/** @typedef {import("./types.js").MapNode} MapNode */
/** @typedef {(condition: string) => string} Search Returns TraceQL for those spans of a row that meet a condition. */

const FAILED = "status = error";
const ROOT_SPAN = 'span:parentID = "0"';
const ENTRY = `(kind = server || kind = consumer || ${ROOT_SPAN})`;
/** A node cuts names at 256 bytes, but not within a character. So a name of this length may be a mere beginning. */
const CUT_BYTES = 253;
/** A percentile is the geometric middle of its bucket. This factor leads to the bucket's start. */
const BUCKET_START = 2 ** (-1 / 8);
const UNNAMED = "(unnamed)";

// The attributes from which a node takes the ends of edges. tests/keys.test.js compares them with the scanner's.
const QUEUE_KEYS = [
  "messaging.destination.template",
  "messaging.destination.name",
  "messaging.destination",
  "bullmq.queue.name",
  "messaging.rabbitmq.destination.routing_key",
  "messaging.rabbitmq.routing_key",
];
const SYSTEM_KEYS = ["db.system.name", "db.system"];
const NAMESPACE_KEYS = ["db.namespace", "db.name"];
const PEER_KEYS = ["service.peer.name", "peer.service"];
const HOST_KEYS = ["server.address", "net.peer.name"];
const URL_KEYS = ["url.full", "http.url"];

/** TraceQL reads the escapes of JSON. */
const quoted = JSON.stringify;

/** @param {string} name */
function mayBeCut(name) {
  return new TextEncoder().encode(name).length >= CUT_BYTES;
}

/**
 * A regular expression for the values that count under a name.
 * @param {string} name
 * @param {boolean} [isCut]
 */
function pattern(name, isCut = mayBeCut(name)) {
  return name.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&") + (isCut ? ".*" : "");
}

/**
 * The comparison that selects the values that count under a name.
 * @param {string} name
 * @param {boolean} [isCut]
 */
function is(name, isCut = mayBeCut(name)) {
  return isCut ? `=~ ${quoted(pattern(name, true))}` : `= ${quoted(name)}`;
}

/**
 * @param {string[]} keys
 * @param {string} comparison
 * @param {string} [operator]
 */
function attributes(keys, comparison, operator = "||") {
  return `(${keys.map((key) => `span.${key} ${comparison}`).join(` ${operator} `)})`;
}

/** @param {string[]} conditions */
const filter = (...conditions) => `{ ${conditions.join(" && ")} }`;
/** @param {string} name */
const ofService = (name) => `resource.service.name ${is(name)}`;

/**
 * @param {import("./types.js").Group} group
 * @param {boolean} areEntries whether only entry spans were counted
 * @returns {Search | null} `null` if the spans have other names than their row
 */
export function groupSearch({ service, operation, version }, areEntries) {
  if ([service, operation, version].includes(OTHER)) return null;
  const conditions = [ofService(service)];
  if (operation !== undefined) conditions.push(`name ${is(operation)}`);
  if (version) conditions.push(`resource.service.version ${is(version)}`);
  if (version === "") {
    conditions.push('(resource.service.version = nil || resource.service.version = "")');
  }
  if (areEntries) conditions.push(ENTRY);
  return (condition) => filter(...conditions, condition);
}

/**
 * @param {import("./types.js").Edge} edge
 * @returns {Search | null}
 */
export function edgeSearch({ from, to }) {
  if (from.name === OTHER || to.name === OTHER) return null;
  if (from.type === "service" && to.type === "service") return callSearch(from.name, to.name);
  const conditions =
    from.type === "service"
      ? [ofService(from.name), ...outgoing(to)]
      : [ofService(to.name), ...incoming(from)];
  return (condition) => filter(...conditions, condition);
}

/**
 * A call between services has the duration of its server span, and fails with either side. If the callee is down, there
 * is only the client span.
 * @param {string} caller
 * @param {string} callee
 * @returns {Search}
 */
function callSearch(caller, callee) {
  const [client, server] = [ofService(caller), `${ofService(callee)} && kind = server`];
  return (condition) => {
    const alone = filter(client, "kind = client", "span:childCount = 0", peer(callee), condition);
    const parts = [`${filter(client)} > ${filter(server, condition)}`, alone];
    if (condition === FAILED) {
      parts.push(`${filter(client, "kind = client", FAILED)} > ${filter(server)}`);
    }
    return parts.join(" || ");
  };
}

/** @param {MapNode} from */
function incoming({ type, name }) {
  if (type === "queue") return ["kind = consumer", queue(name)];
  return ["kind = server", type === "user" ? ROOT_SPAN : "nestedSetParent = 0"];
}

/** @param {MapNode} to */
function outgoing({ type, name }) {
  if (type === "queue") return ["kind = producer", queue(name)];
  if (type === "database") return ["kind = client", database(name)];
  return ["kind = client", "span:childCount = 0", peer(name)];
}

/** @param {string} name */
function queue(name) {
  return name === UNNAMED
    ? attributes(QUEUE_KEYS, "= nil", "&&")
    : attributes(QUEUE_KEYS, is(name));
}

/** @param {string} name the system, and perhaps a slash and the namespace */
function database(name) {
  const [system, ...rest] = name.split("/");
  const namespace =
    rest.length > 0
      ? attributes(NAMESPACE_KEYS, is(rest.join("/"), mayBeCut(name)))
      : attributes(NAMESPACE_KEYS, "= nil", "&&");
  return `${attributes(SYSTEM_KEYS, is(system))} && ${namespace}`;
}

/** @param {string} name a host of Kubernetes, such as `pay.shop.svc.cluster.local`, counts as `pay` */
function peer(name) {
  const host = `(${pattern(name)}|([^/]*[.])?${pattern(name)}[.][^./]+[.]svc([.][^/]*)?)`;
  const ways = [
    attributes(PEER_KEYS, is(name)),
    attributes(HOST_KEYS, `=~ ${quoted(host)}`),
    attributes(URL_KEYS, `=~ ${quoted(`[^/]*//([^/]*@)?${host}([:/?#].*)?`)}`),
  ];
  return `(${ways.join(" || ")})`;
}

/**
 * The links to the failed traces of a row, and to those from its 95th percentile on.
 * @param {Search | null} search
 * @param {import("./types.js").Figures} figures
 * @param {import("./period.js").Period} period
 * @param {string} subject the name of the row, for screen readers
 */
export function traceLinks(search, { errors, p95Ms }, period, subject) {
  if (!search) return element("span", { class: "soft" }, "no search");
  const link = (/** @type {string} */ text, /** @type {string} */ condition, title = "") => {
    const href = address("/", { q: search(condition), ...period.range, selected: "all" });
    const label = `${text} traces of ${oneLine(subject)}`;
    return element("a", { href, "aria-label": label, title: title || null }, text);
  };
  const micros = Math.floor(p95Ms * BUCKET_START * 1000);
  const least = micros < 10_000 ? `${micros}us` : `${Math.floor(micros / 1000)}ms`;
  return element(
    "span",
    { class: "traces" },
    errors > 0 ? link("failed", FAILED) : element("span"),
    link("slow", `duration >= ${least}`, `${duration(micros * 1000)} or longer`),
  );
}
