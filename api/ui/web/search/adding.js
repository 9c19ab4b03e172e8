// The form that adds a condition without TraceQL.

import { address } from "../lib/address.js";
import { ask } from "../lib/api.js";
import { byId, element, fill, inputById } from "../lib/dom.js";
import { KINDS } from "./query.js";

/** Conditions with a fixed set of values. */
/** @type {Record<string, string[]>} */
const CHOICES = {
  status: ["error", "ok", "unset"],
  kind: ["server", "client", "internal", "producer", "consumer"],
};
/** Most services whose operations are suggested. Each takes a request. */
const MAX_SERVICES = 5;

export class Adding {
  /**
   * @param {(condition: import("./query.js").Condition) => void} add
   * @param {() => string[]} services those of the present results
   */
  constructor(add, services) {
    this.add = add;
    this.services = services;
    this.kind = /** @type {HTMLSelectElement} */ (byId("kind"));
    fill(this.kind, ...KINDS.map(({ name, label }) => element("option", { value: name }, label)));
    this.kind.addEventListener("change", () => this.offer());
    byId("add").addEventListener("click", () => this.toggle());
    byId("adding").addEventListener("submit", (event) => this.submit(event));
    inputById("key").addEventListener("change", () => this.offerValues());
  }

  toggle() {
    const form = byId("adding");
    form.hidden = !form.hidden;
    byId("add").setAttribute("aria-expanded", String(!form.hidden));
    if (form.hidden) return;
    this.offer();
    this.kind.focus();
  }

  /** @param {Event} event */
  submit(event) {
    event.preventDefault();
    const [key, value] = [inputById("key").value.trim(), inputById("value").value.trim()];
    const name = this.kind.value;
    if (!value || (name === "tag" && !key)) return;
    inputById("value").value = "";
    this.toggle();
    byId("add").focus();
    this.add({ name, value: name === "tag" ? `${key}${inputById("sign").value}${value}` : value });
  }

  /** Shows the fields of the selected kind and suggests existing names. */
  async offer() {
    const kind = this.kind.value;
    const [key, value] = [inputById("key"), inputById("value")];
    key.hidden = kind !== "tag";
    byId("sign").hidden = key.hidden;
    value.type = kind.endsWith("Ms") ? "number" : "text";
    value.value = CHOICES[kind]?.[0] ?? "";
    value.min = "0";
    value.step = "any";
    suggest("values", CHOICES[kind] ?? []);
    if (kind === "tag" || kind === "exists") {
      const answer = await this.names("/v1/tags");
      if (this.kind.value !== kind) return;
      suggest(
        kind === "tag" ? "keys" : "values",
        (answer.tags ?? []).map((tag) => tag.key),
      );
    } else if (kind === "service") {
      const answer = await this.names("/v1/services");
      if (this.kind.value === kind) suggest("values", answer.services ?? []);
    } else if (kind === "operation") {
      await this.offerOperations();
    }
  }

  async offerOperations() {
    const paths = this.services()
      .slice(0, MAX_SERVICES)
      .map((service) => `/v1/services/${encodeURIComponent(service)}/operations`);
    const names = [];
    for (const path of paths) {
      const answer = await this.names(path);
      if (this.kind.value !== "operation") return;
      names.push(...(answer.operations ?? []).map((operation) => operation.name));
    }
    suggest("values", names);
  }

  async offerValues() {
    const key = inputById("key").value.trim();
    if (!key) return;
    const answer = await this.names(`/v1/tags/${encodeURIComponent(key)}/values`);
    suggest(
      "values",
      (answer.values ?? []).map((value) => value.value),
    );
  }

  /**
   * Fetches names for suggestions. The page works without them.
   * @param {string} path
   * @returns {Promise<{ services?: string[], tags?: { key: string }[], operations?: { name: string }[],
   *   values?: { value: string }[] }>}
   */
  async names(path) {
    try {
      return await ask(address(path, { limit: "200" }));
    } catch {
      return {};
    }
  }
}

/**
 * @param {string} list
 * @param {string[]} names
 */
function suggest(list, names) {
  fill(byId(list), ...[...new Set(names)].map((value) => element("option", { value })));
}
