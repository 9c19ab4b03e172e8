// Traces of three Flask services, SQLite and a Celery worker on Redis. Names, attributes, statuses and events have the
// shapes that OpenTelemetry's Python instrumentation 0.66b2 gave them in such an application.

import { randomBytes, randomUUID } from "node:crypto";
import { KIND, newTraceId } from "./otlp.js";

/** @typedef {{ name: string, service: string, kind: number, attributes: object, calls?: Call[] }} Call */

export const REVIEWS =
  "SELECT author, stars, body FROM product_reviews WHERE product_id = ? ORDER BY created DESC";
export const ITEMS = "SELECT product_id, quantity FROM order_items WHERE order_id = ?";
const API = "/internal/api/v1";
const TASK = "shop.send_receipt";

/** @type {(type: string, message: string) => object} */
const raised = (type, message) => ({
  error: `${type.split(".").pop()}: ${message}`,
  events: [
    { name: "exception", attributes: { "exception.type": type, "exception.message": message } },
  ],
});

/** @type {(service: string, statement: string, system?: string) => Call} */
const query = (service, statement, system = "sqlite") => ({
  service,
  name: statement.split(" ")[0],
  kind: KIND.client,
  attributes: { "db.system": system, "db.statement": statement },
});

/** @type {(service: string, name: string, target: string, calls: Call[], code?: number) => Call} */
const served = (service, name, target, calls, code = 200) => ({
  service,
  name,
  kind: KIND.server,
  attributes: {
    "http.method": name.split(" ")[0],
    "http.route": name.split(" ")[1],
    "http.target": target,
    "http.host": `${service}:8000`,
    "http.flavor": "1.1",
    "http.status_code": code,
  },
  calls,
});

/**
 * The storefront's request to a server. `requests` fails its span from 400 on, without a message.
 * @param {Call} server
 */
function requested(server) {
  const {
    "http.method": name,
    "http.target": target,
    "http.status_code": code,
  } = server.attributes;
  const url = `http://${server.service}:8000${target}`;
  return {
    service: "storefront",
    name,
    kind: KIND.client,
    attributes: { "http.method": name, "http.url": url, "http.status_code": code },
    error: code >= 400 ? "" : undefined,
    calls: [server],
  };
}

/**
 * A product's page. With the code 500 it shows reviews, whose table is missing.
 * @param {number} id
 * @param {200 | 404 | 500} code
 */
export function productPage(id, code) {
  const tab = code === 500 ? "reviews" : "details";
  const target = `${API}/products/${id}?currency=EUR&include=${tab}&locale=en-GB`;
  const product = query("catalog", "SELECT id, name, price FROM products WHERE id = ?");
  const catalog = served("catalog", `GET ${API}/products/<int:product>`, target, [product], code);
  const path = `/products/${id}?tab=${tab}`;
  const page = served(
    "storefront",
    "GET /products/<int:product>",
    path,
    [requested(catalog)],
    code,
  );
  if (code !== 500) return page;
  const fault = raised("sqlite3.OperationalError", "no such table: product_reviews");
  Object.assign(catalog, fault).calls.push({ ...query("catalog", REVIEWS), ...fault });
  return {
    ...page,
    ...raised("requests.exceptions.HTTPError", `500 Server Error for url: ${target}`),
  };
}

/**
 * An order with the job that sends its receipt. Celery's status message lacks the exception's type.
 * @param {number} user
 * @param {"SUCCESS" | "FAILURE"} state
 */
export function order(user, state) {
  const message = `user ${user} has no email address for the receipt of order ${randomUUID()}`;
  const attributes = { "celery.task_name": TASK, "messaging.message.id": randomUUID() };
  const job = {
    service: "worker",
    name: `run/${TASK}`,
    kind: KIND.consumer,
    attributes: { ...attributes, "celery.state": state },
    calls: [query("worker", "SELECT email FROM users WHERE id = ?")],
    ...(state === "FAILURE" && { ...raised("ValueError", message), error: message }),
  };
  const calls = [query("orders", "LPUSH ? ?", "redis"), job];
  const sent = {
    service: "orders",
    name: `apply_async/${TASK}`,
    kind: KIND.producer,
    attributes,
    calls,
  };
  const orders = served("orders", `POST ${API}/orders`, `${API}/orders`, [sent]);
  return served("storefront", "POST /checkout", "/checkout", [requested(orders)]);
}

/**
 * A user's orders, with one query for each.
 * @param {number} user
 */
export function history(user) {
  const orders = served(
    "orders",
    `GET ${API}/users/<int:user>/orders`,
    `${API}/users/${user}/orders`,
    [
      query("orders", "SELECT id FROM orders WHERE user_id = ?"),
      ...Array.from({ length: 30 }, () => query("orders", ITEMS)),
    ],
  );
  return served("storefront", "GET /account/<int:user>/orders", `/account/${user}/orders`, [
    requested(orders),
  ]);
}

export const heartbeat = () => query("worker", "PUBLISH ? ?", "redis");

/**
 * The spans of a call and of all below it, one after the other.
 * @param {Call} call
 * @param {number} startMs
 * @param {{ traceId: string, parentSpanId?: string }} place
 */
export function spansOf({ calls = [], ...own }, startMs, place = { traceId: newTraceId() }) {
  const span = { ...own, ...place, spanId: randomBytes(8).toString("hex"), startMs, durationMs: 1 };
  const below = calls.flatMap((call) => {
    const spans = spansOf(call, startMs + span.durationMs, { ...place, parentSpanId: span.spanId });
    span.durationMs += spans[0].durationMs + 3;
    return spans;
  });
  return [span, ...below];
}
