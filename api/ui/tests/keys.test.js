// The searches behind the edges of the map repeat the attributes from which the scanner takes the ends of edges.

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { test } from "node:test";

const read = (path) => readFile(new URL(path, import.meta.url), "utf8");

/** The lists of searches.js for each field of the scanner, in the order of their ranks. */
const LISTS = {
  queue: ["QUEUE_KEYS"],
  system: ["SYSTEM_KEYS"],
  namespace: ["NAMESPACE_KEYS"],
  peer: ["PEER_KEYS", "HOST_KEYS", "URL_KEYS"],
};

test("the searches of edges know the same attributes as the scanner", async () => {
  const scanner = await read("../../../storage/model/src/otlp/target_keys.rs");
  const offered = {};
  for (const [, keys, field] of scanner.matchAll(
    /((?:b"[^"]+"[\s|]*)+)=>[\s{]*self\.(\w+)\.offer/g,
  )) {
    offered[field] = [...(offered[field] ?? []), ...strings(keys)];
  }
  // The operation tells polls from messages, and names no end of an edge.
  const { operation, ...ends } = offered;
  const page = await read("../web/counts/searches.js");
  const list = (name) => strings(page.match(new RegExp(`const ${name} = \\[([^\\]]*)\\]`))[1]);
  const searched = Object.entries(LISTS).map(([field, names]) => [field, names.flatMap(list)]);
  assert.deepEqual(Object.fromEntries(searched), ends);
});

function strings(source) {
  return [...source.matchAll(/"([^"]+)"/g)].map(([, text]) => text);
}
