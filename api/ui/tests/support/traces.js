// Small traces, each for one aspect.

import { KIND, newTraceId } from "./otlp.js";

/** Recent enough for the page's first search, and old enough to be complete. */
const AGE_MS = 5_000;

/** The id of a span by its number in the trace. */
export const spanId = (number) => number.toString(16).padStart(16, "0");

/**
 * A tree as rows of `[number of the parent or 0, service, name, kind, start, duration, more]`, times in milliseconds.
 * The first row is span 1.
 */
function tree(rows, agoMs = AGE_MS) {
  const traceId = newTraceId();
  const begin = Date.now() - agoMs;
  const spans = rows.map(([parent, service, name, kind, start, durationMs, more], index) => ({
    traceId,
    spanId: spanId(index + 1),
    parentSpanId: parent ? spanId(parent) : undefined,
    ...{ service, name, kind: KIND[kind], startMs: begin + start, durationMs, ...more },
  }));
  return { traceId, spans };
}

export const FAILED_SPAN = "PSP HTTP Call";
export const FAILURE = "payment authorization failed";
export const USUAL_VERSION = "2.4.0";

/**
 * Twelve spans of five services. The payment provider refuses, and the failure propagates to the root. The provider
 * takes `slowerMs` longer than usual, and so do all spans that wait for it. `version` is the version of the payment
 * service.
 */
export function checkout({ slowerMs = 0, agoMs, version = USUAL_VERSION } = {}) {
  const http = { attributes: { "http.request.method": "POST" } };
  const sql = { attributes: { "db.system.name": "postgresql" } };
  const payment = { resource: { "service.version": version } };
  const refused = {
    ...payment,
    error: FAILURE,
    attributes: { "http.response.status_code": 502, "payment.provider": "psp-b" },
    events: [
      {
        name: "exception",
        attributes: { "exception.type": "PaymentRefused", "exception.message": FAILURE },
      },
    ],
  };
  return tree(
    [
      [0, "api-gateway", "POST /checkout", "server", 0, 1_200 + slowerMs, { ...http, error: "" }],
      [1, "auth-service", "Authenticate", "server", 4, 12],
      [2, "auth-service", "GET session", "client", 6, 3],
      [1, "order-service", "POST /orders", "server", 20, 1_160 + slowerMs, { ...http, error: "" }],
      [4, "order-service", "INSERT orders", "client", 25, 18, sql],
      [4, "inventory-service", "Reserve", "server", 50, 90],
      [6, "inventory-service", "SELECT stock", "client", 55, 30, sql],
      [6, "inventory-service", "UPDATE stock", "client", 90, 40, sql],
      [
        4,
        "payment-service",
        "Payment Authorize",
        "server",
        200,
        950 + slowerMs,
        { ...payment, error: "" },
      ],
      [9, "payment-service", "Load merchant", "internal", 202, 8, payment],
      [9, "payment-service", FAILED_SPAN, "client", 212, 930 + slowerMs, refused],
      [4, "order-service", "order cancelled", "producer", 1_155 + slowerMs, 5],
    ],
    agoMs,
  );
}

/** The same trace with an accepted payment. */
export function paidCheckout(options) {
  const { traceId, spans } = checkout(options);
  return { traceId, spans: spans.map(({ error, events, ...span }) => span) };
}

/**
 * A client span and the server span that it calls share an id, as Zipkin's libraries send them. Both have children.
 */
export function sharedId() {
  return tree([
    [0, "api-gateway", "GET /basket", "server", 0, 100],
    [
      1,
      "api-gateway",
      "GET basket",
      "client",
      10,
      80,
      { attributes: { "peer.service": "basket" } },
    ],
    [1, "basket", "GET /items", "server", 20, 60, { spanId: spanId(2), error: "stale" }],
    [2, "api-gateway", "connect", "internal", 10, 5],
    [2, "basket", "SELECT items", "client", 30, 40],
  ]);
}

/** The span between the two others was never sent. */
export function missingParent() {
  return tree([
    [0, "api-gateway", "GET /orders", "server", 0, 100],
    [9, "order-service", "SELECT orders", "client", 30, 20],
    [9, "order-service", "SELECT customers", "client", 55, 20],
  ]);
}

export const QUEUE_WAIT_MS = 20_000;

const inQueue = (name) => ({ attributes: { "messaging.destination.name": name } });

/** A request of 136 ms, whose job runs much later in the same trace, and fails at its very end. */
export function lateJob(queue = "receipts") {
  const start = 130 + QUEUE_WAIT_MS;
  return tree(
    [
      [0, "shop", "POST /orders", "server", 0, 136],
      [1, "shop", "INSERT orders", "client", 20, 70],
      [1, "shop", "apply_async/send_receipt", "producer", 120, 10, inQueue(queue)],
      [3, "mail", "run/send_receipt", "consumer", start, 60, inQueue(queue)],
      [4, "mail", "SMTP", "client", start + 60, 0, { error: "mailbox full" }],
    ],
    QUEUE_WAIT_MS + AGE_MS,
  );
}

/** Three traces that links join. The second fails, 1.5 s after the first has sent. The third has a link to nowhere too. */
export function linkedFlow({ queue = "orders", service = "mail" } = {}) {
  const ago = 2 * AGE_MS;
  const order = tree(
    [
      [0, "shop", "POST /orders", "server", 0, 80],
      [1, "shop", "send", "producer", 60, 10, inQueue(queue)],
    ],
    ago,
  );
  const after = (before, traceIds, more) => ({
    ...more,
    startMs: before.spans[1].startMs + 1_510,
    links: traceIds.map((traceId) => ({ traceId, spanId: spanId(2) })),
  });
  const failure = after(order, [order.traceId], { ...inQueue(queue), error: "mailbox full" });
  const mail = tree(
    [
      [0, service, "process order", "consumer", 0, 50, failure],
      [
        1,
        service,
        "send",
        "producer",
        0,
        10,
        { ...inQueue("audit"), startMs: failure.startMs + 30 },
      ],
    ],
    ago,
  );
  const links = after(mail, [mail.traceId, newTraceId()], inQueue("audit"));
  const audit = tree([[0, "audit", "record", "consumer", 0, 20, links]], ago);
  return { order, mail, audit, spans: [order, mail, audit].flatMap(({ spans }) => spans) };
}

/** A consumer that has neither a parent nor a link. */
export function unlinkedConsumer(service = "importer") {
  return tree([[0, service, "process import", "consumer", 0, 30, inQueue("imports")]]);
}

export const CLOCK_AHEAD_MS = 250;

/** The gateway's clock is ahead, so the spans that it calls seem to start before the call. */
export function clockAhead() {
  return tree([
    [0, "api-gateway", "GET /catalog", "server", CLOCK_AHEAD_MS, 100],
    [1, "api-gateway", "GET catalog-service", "client", CLOCK_AHEAD_MS + 5, 90],
    [2, "catalog-service", "GET /items", "server", 20, 60],
    [3, "catalog-service", "SELECT items", "client", 25, 40],
  ]);
}
