// Requests to the node that served the page.

import { loginAddress, parameters } from "./address.js";
import { byId, element, fill } from "./dom.js";

/** An error response of the node, with a human-readable message. */
export class Refusal extends Error {
  /**
   * @param {number} status
   * @param {import("./types.js").ErrorDetail} detail
   */
  constructor(status, detail) {
    super(detail.message);
    this.status = status;
    this.detail = detail;
  }
}

/**
 * @template Answer
 * @typedef {RequestInit & { read?: (response: Response) => Promise<Answer> }} Options `read` is for other formats than JSON
 */

// Errors that a login mends.
const LOGIN_CODES = new Set(["token_required", "unknown_token", "expired_token"]);

// Only errors with a retry time are retried.
const MAX_TRIES = 3;

/** @type {Promise<unknown>} */
let held = Promise.resolve();

/** @param {Promise<unknown>} until what `ask` waits for */
export function holdRequests(until) {
  held = until;
}

/**
 * Asks for data of the page's tenant, and leads to the login if that is needed.
 * @template Answer
 * @param {string} path from `address`
 * @param {Options<Answer>} [options]
 * @returns {Promise<Answer>}
 */
export async function ask(path, options = {}) {
  await held;
  const tenant = parameters().get("tenant");
  const headers = new Headers(options.headers);
  if (tenant) headers.set("X-Scope-OrgID", tenant);
  try {
    return await request(path, { ...options, headers });
  } catch (error) {
    if (needsLogin(error)) return logIn();
    throw error;
  }
}

/**
 * @template Answer
 * @param {string} path
 * @param {Options<Answer>} [options]
 * @returns {Promise<Answer>}
 */
export async function request(path, options = {}) {
  for (let tries = 1; ; tries += 1) {
    const response = await send(path, options);
    if (response.ok) return options.read ? options.read(response) : response.json();
    const detail = await refusal(response);
    if (!detail.retryAfterMs || tries === MAX_TRIES) throw new Refusal(response.status, detail);
    await pause(detail.retryAfterMs, options.signal ?? undefined);
  }
}

/** @param {unknown} error */
export function needsLogin(error) {
  return error instanceof Refusal && LOGIN_CODES.has(error.detail.code);
}

/**
 * Whether the node refused a query and named the place of the error.
 * @param {unknown} error
 * @returns {error is Refusal & { detail: import("./types.js").QueryError }}
 */
export function isWrongQuery(error) {
  return error instanceof Refusal && typeof error.detail.from === "number";
}

/**
 * Opens the login page in place of this one. Never returns: the page is about to go.
 * @returns {Promise<never>}
 */
export function logIn() {
  location.replace(loginAddress());
  return new Promise(() => {});
}

/**
 * @param {string} path
 * @param {RequestInit} options
 */
async function send(path, options) {
  try {
    return await fetch(path, options);
  } catch (error) {
    if (isAbort(error)) throw error;
    throw new Refusal(0, { code: "unreachable", message: "The node does not answer." });
  }
}

/**
 * @param {Response} response
 * @returns {Promise<import("./types.js").ErrorDetail>}
 */
async function refusal(response) {
  const body = await response.json().catch(() => null);
  if (typeof body?.error?.code === "string") return body.error;
  if (response.status !== 401 && response.status !== 403) {
    return { code: "http", message: `The node answered with status ${response.status}.` };
  }
  // A proxy whose session has ended shows its sign-in only in place of a whole page.
  const button = { type: "button", class: "action", click: () => location.reload() };
  const account = byId("account");
  if (!account.querySelector(".action"))
    fill(account, element("button", button, "Reload to sign in"));
  return { code: "proxy", message: `A proxy refused the request with status ${response.status}.` };
}

/**
 * @param {number} milliseconds
 * @param {AbortSignal} [signal]
 * @returns {Promise<void>}
 */
export function pause(milliseconds, signal) {
  return new Promise((resolve, reject) => {
    const abort = () => {
      clearTimeout(timer);
      reject(signal?.reason);
    };
    const timer = setTimeout(() => {
      signal?.removeEventListener("abort", abort);
      resolve();
    }, milliseconds);
    signal?.addEventListener("abort", abort, { once: true });
  });
}

/** @param {unknown} error */
export function isAbort(error) {
  return error instanceof DOMException && error.name === "AbortError";
}

/** @param {unknown} error */
export function message(error) {
  return error instanceof Error ? error.message : String(error);
}
