// The searches for the failed and the slow traces behind a row of counts.

import { address } from "../lib/address.js";
import { element, oneLine } from "../lib/dom.js";
import { duration } from "../lib/format.js";
import { OTHER } from "./names.js";

/** @typedef {import("./types.js").MapNode} MapNode */
/** @typedef {(condition: string) => string} Search Returns TraceQL for those spans of a row that meet a condition. */

const FAILED = "status = error";
const ROOT_SPAN = 'span:parentID = "0"';
/** A node cuts names at 256 bytes, but not within a character. So a name of this length may be a mere beginning. */
const CUT_BYTES = 253;
/** A percentile is the geometric middle of its bucket. This factor leads to the bucket's start. */
const BUCKET_START = 2 ** (-1 / 8);
/** A link to slow traces has a threshold for each of the busiest operations, as far as a query has room. */
const SLOW_CONDITION_BYTES = 1500;
const UNNAMED = "(unnamed)";
const TEMPORARY = "(temporary)";
/** The namespace and environment of counts that were stored without them. */
const UNKNOWN = "(unknown)";

// The attributes from which a node takes the ends of edges. tests/keys.test.js compares them with the scanner's.
const QUEUE_KEYS = [
  "messaging.destination.template",
  "messaging.destination.name",
  "messaging.destination",
  "bullmq.queue.name",
  "messaging.rabbitmq.destination.routing_key",
  "messaging.rabbitmq.routing_key",
  "messaging.source.name",
  "message_bus.destination",
  "kafka.topic",
  "jms.queue",
  "jms.topic",
  "rabbit.queue",
  "rabbit.exchange",
  "rabbit.routing_key",
];
const LOCATOR_KEYS = ["aws.sqs.queue.url", "aws.queue_url", "aws.queue.url", "aws.sns.topic.arn"];
const TEMPORARY_KEYS = [
  "messaging.destination.temporary",
  "messaging.destination.anonymous",
  "messaging.source.temporary",
  "messaging.source.anonymous",
  "messaging.temp_destination",
];
const GENERATED = ["amq.gen-", "amq.rabbitmq.reply-to", "spring.gen-", "_INBOX."];
const SYSTEM_KEYS = ["db.system.name", "db.system", "db.type"];
const NAMESPACE_KEYS = ["db.namespace", "db.name", "db.instance"];
const PEER_KEYS = ["service.peer.name", "peer.service"];
const HOST_KEYS = [
  "server.address",
  "net.peer.name",
  "http.host",
  "peer.hostname",
  "network.peer.address",
  "net.sock.peer.addr",
  "net.peer.ip",
  "peer.ipv4",
];
const URL_KEYS = ["url.full", "http.url", "messaging.url"];
const PORT_KEYS = [
  "server.port",
  "net.peer.port",
  "peer.port",
  "network.peer.port",
  "net.sock.peer.port",
];
const RESOURCE_KEYS = /** @type {const} */ ([
  ["version", "service.version"],
  ["namespace", "service.namespace"],
  ["environment", "deployment.environment.name", "deployment.environment"],
]);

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
export function pattern(name, isCut = mayBeCut(name)) {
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
 */
function attributes(keys, comparison) {
  return `(${keys.map((key) => `span.${key} ${comparison}`).join(" || ")})`;
}

/** @param {string[]} keys an empty text counts as absent */
const lacks = (keys) => `!${attributes(keys, '> ""')}`;
/** @param {string[]} conditions */
const filter = (...conditions) => `{ ${conditions.join(" && ")} }`;
/** @param {string[]} conditions */
const either = (...conditions) => `(${conditions.join(" || ")})`;
/** @param {string} expression */
const matches = (expression) => `=~ ${quoted(expression)}`;

/**
 * @param {string} name
 * @param {import("./types.js").Scope & { version?: string }} details
 */
function ofService(name, details) {
  const conditions = RESOURCE_KEYS.flatMap(([part, ...keys]) => {
    const value = details[part];
    if (value === undefined || value === UNKNOWN || value === OTHER) return [];
    if (value) return either(...keys.map((key) => `resource.${key} ${is(value)}`));
    return keys.map((key) => either(`resource.${key} = nil`, `resource.${key} = ""`));
  });
  return [`resource.service.name ${is(name)}`, ...conditions].join(" && ");
}

/**
 * @param {import("./types.js").Group} group
 * @param {boolean} areEntries whether only entry spans were counted
 * @returns {Search | null} `null` if the spans have other names than their row
 */
export function groupSearch(group, areEntries) {
  const { service, operation, version, aroundNumbers } = group;
  if ([service, operation, version].includes(OTHER)) return null;
  const conditions = [ofService(service, group)];
  if (aroundNumbers)
    conditions.push(
      `name ${matches(aroundNumbers.map((part) => pattern(part)).join("([0-9]+|[0-9a-f-]{16,})"))}`,
    );
  else if (operation !== undefined) conditions.push(`name ${is(operation)}`);
  if (!areEntries) return (condition) => filter(...conditions, condition);
  // A span of any kind is a request if its parent is of another service.
  const caller = filter(`resource.service.name != ${quoted(service)}`);
  const isNoQuery = either("kind != client", lacks(SYSTEM_KEYS));
  const entry = either("kind = server", "kind = consumer", `${ROOT_SPAN} && ${isNoQuery}`);
  // A request has the status of its outer server, and may have the route of an inner one.
  const outer = filter(ofService(service, {}), "kind = server", 'name !~ ".*/.*"', FAILED);
  const inner = filter(...conditions, "kind = server");
  const hasRoute = operation?.includes("/");
  return (condition) =>
    [
      filter(...conditions, entry, condition),
      `${caller} > ${filter(...conditions, condition)}`,
      ...(hasRoute && condition === FAILED ? [`${outer} >> ${inner}`, `${outer} ~ ${inner}`] : []),
    ].join(" || ");
}

/**
 * @param {import("./types.js").Edge} edge
 * @returns {Search | null}
 */
export function edgeSearch({ from, to }) {
  if (from.name === OTHER || to.name === OTHER) return null;
  if (from.type === "queue" || to.type === "queue") return messageSearch(from, to);
  if (from.type === "service" && to.type === "service") return callSearch(from, to);
  const conditions =
    from.type === "service"
      ? [ofService(from.name, from), "kind = client", ...outgoing(to), ...located(to)]
      : [
          ofService(to.name, to),
          "kind = server",
          from.type === "user" ? ROOT_SPAN : "nestedSetParent = 0",
        ];
  return (condition) => filter(...conditions, condition);
}

/**
 * A call between services has the duration of the callee's span, and fails with either side. If the callee is down, there
 * is only the client span.
 * @param {MapNode} from
 * @param {MapNode} to
 * @returns {Search}
 */
function callSearch(from, to) {
  const client = ofService(from.name, from);
  const server = ofService(to.name, to) + (from.id === to.id ? " && kind = server" : "");
  // The service `pay` or `pay.shop` may be called by either name.
  const [short, ...rest] = to.name.split(".");
  const namespace = rest.join(".");
  const host =
    pattern(short) + (namespace ? `([.]${pattern(namespace)}([.]svc[^/]*)?)?` : "([.][^/]*)?");
  const called = peer(host, namespace ? pattern(namespace) : undefined);
  return (condition) => {
    const alone = filter(client, "kind = client", "span:childCount = 0", called, condition);
    const parts = [`${filter(client)} > ${filter(server, condition)}`, alone];
    if (condition === FAILED) {
      parts.push(`${filter(client, "kind = client", FAILED)} > ${filter(server)}`);
    }
    return parts.join(" || ");
  };
}

/**
 * A sender or a consumer that names no queue has that of the other side. The two may call their broker by different
 * names, so its address is no condition.
 * @param {MapNode} from
 * @param {MapNode} to
 * @returns {Search}
 */
function messageSearch(from, to) {
  const [sender, receiver] = [from, to].map((node) =>
    node.type === "queue" ? queue(node.name) : ofService(node.name, node),
  );
  const [sends, receives] = ["producer", "consumer"].map((kind) =>
    either(`kind = ${kind}`, "kind = client"),
  );
  // A query has no room for all keys twice.
  const otherSide = attributes(QUEUE_KEYS.slice(0, 3), is((to.type === "queue" ? to : from).name));
  return (condition) => {
    if (to.type !== "queue") {
      const below = `${filter(otherSide)} > ${filter(receiver, "kind = consumer", condition)}`;
      return `${filter(receiver, receives, sender, condition)} || ${below}`;
    }
    if (from.type !== "queue") {
      const above = `${filter(sender, condition)} > ${filter(otherSide, "kind = consumer")}`;
      return `${filter(sender, sends, receiver, condition)} || ${above}`;
    }
    // A consumer of RabbitMQ names its exchange too, and may be in another trace than its sender.
    if (to.name.startsWith(`${from.name}:`)) return filter(receiver, condition);
    return `${filter(sender, condition)} >> ${filter(receiver)}`;
  };
}

/** @param {MapNode} to */
function outgoing({ type, name }) {
  return type === "database" ? [database(name)] : ["span:childCount = 0", peer(pattern(name))];
}

/** @param {string} name */
function queue(name) {
  if (name === UNNAMED) return `kind != client && ${lacks([...QUEUE_KEYS, ...LOCATOR_KEYS])}`;
  if (name === TEMPORARY) {
    const generated = matches(`(.*:)?(${GENERATED.map((start) => pattern(start)).join("|")}).*`);
    return either(
      ...TEMPORARY_KEYS.map((key) => `any.${key} = "true"`),
      attributes(QUEUE_KEYS, generated),
    );
  }
  return either(
    attributes(QUEUE_KEYS, is(name)),
    attributes(LOCATOR_KEYS, matches(`(.*[/:])?${pattern(name)}`)),
  );
}

/**
 * The conditions for the host and the port of a database or an outside host.
 * @param {MapNode} node
 */
function located({ name, address = "" }) {
  const [, host, port] = /^(?:.*@([^@:]+))?(?::(\d+))?$/.exec(address) ?? [];
  const conditions = [];
  // The address of an outside host may have a namespace of Kubernetes in place of a host.
  if (host) conditions.push(peer(`(${pattern(name)}[.])?${pattern(host)}([.]svc[^/]*)?`));
  if (port) {
    const scheme = { 80: "|http://[^/:]*", 443: "|https://[^/:]*" }[port] ?? "";
    const url = matches(`(([^/]*//)?[^/]*:${port}${scheme})([/?#].*)?`);
    conditions.push(
      either(
        ...PORT_KEYS.map((key) => `any.${key} = "${port}"`),
        attributes([...URL_KEYS, "http.host"], url),
      ),
    );
  }
  return conditions;
}

/** @param {string} name the system, and perhaps a slash and the namespace */
function database(name) {
  const [system, ...rest] = name.split("/");
  const namespace =
    rest.length > 0
      ? attributes(NAMESPACE_KEYS, is(rest.join("/"), mayBeCut(name)))
      : lacks(NAMESPACE_KEYS);
  return `${attributes(SYSTEM_KEYS, is(system))} && ${namespace}`;
}

/**
 * @param {string} name a regular expression. A host such as `pay.shop.svc.cluster.local` counts as `pay`
 * @param {string} [namespace] one for the `shop` of such a host
 */
function peer(name, namespace = "[^./]+") {
  const host = `(${name}|([^/]*[.])?(${name})[.]${namespace}[.]svc([.][^/]*)?)`;
  return attributes(
    [...PEER_KEYS, ...HOST_KEYS, ...URL_KEYS],
    matches(`(?i)([^/]*//+([^/]*@)?)?\\[?${host}[.]?([\\]:/?#].*)?`),
  );
}

/** @param {number} percentileMs */
export function slowerThan(percentileMs) {
  const micros = Math.floor(percentileMs * BUCKET_START * 1000);
  return `duration >= ${micros < 10_000 ? `${micros}us` : `${Math.floor(micros / 1000)}ms`}`;
}

/**
 * The links to the failed traces of a row, and to those from its 95th percentile on.
 * @param {Search | null} search
 * @param {import("./types.js").Figures} figures
 * @param {import("./period.js").Period} period
 * @param {string} subject the name of the row, for screen readers
 * @param {import("./types.js").Series[]} [operations] those of the row, the busiest first. Each has its own percentile.
 */
export function traceLinks(search, { errors, p95Ms }, period, subject, operations = []) {
  if (!search) return element("span", { class: "soft" }, "no search");
  const range = period.endsNow ? {} : period.range;
  // Long addresses are refused by proxies. Without a baseline, all other traces of the same operations are one.
  const baseline = search("true").length < SLOW_CONDITION_BYTES ? search("true") : null;
  const link = (/** @type {string} */ text, /** @type {string} */ condition, title = "") => {
    const href = address("/", {
      q: search(condition),
      ...range,
      baseline,
      selected: condition === FAILED ? "failed" : "all",
    });
    const label = `${text} traces of ${oneLine(subject)}`;
    return element("a", { href, "aria-label": label, title: title || null }, text);
  };
  const [own, named] = [
    /** @type {string[]} */ ([]),
    operations.filter(({ operation }) => operation !== OTHER),
  ];
  for (const one of named) {
    if (own.join().length < SLOW_CONDITION_BYTES)
      own.push(`name ${is(one.operation ?? "")} && ${slowerThan(one.p95Ms)}`);
  }
  const scope =
    own.length < named.length ? `the ${own.length} busiest operations` : "its operations";
  return element(
    "span",
    { class: "traces" },
    errors > 0 ? link("failed", FAILED) : element("span"),
    own.length > 1
      ? link("slow", either(...own), `From the p95 of each of ${scope}`)
      : link("slow", slowerThan(p95Ms), `About ${duration(p95Ms * 1e6)} or longer`),
  );
}
