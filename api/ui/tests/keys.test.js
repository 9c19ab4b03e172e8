// The searches behind the edges of the map repeat the attributes from which the scanner takes the ends of edges.

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { test } from "node:test";

const read = (path) => readFile(new URL(path, import.meta.url), "utf8");

/** The lists of searches.js for each field of the scanner. */
const LISTS = {
  queue: ["QUEUE_KEYS", "LOCATOR_KEYS"],
  database: ["SYSTEM_KEYS"],
  namespace: ["NAMESPACE_KEYS"],
  peer: ["PEER_KEYS"],
  host: ["HOST_KEYS"],
  offer_url: ["URL_KEYS"],
  ports: ["PORT_KEYS"],
  is_temporary: ["TEMPORARY_KEYS"],
};

test("the searches of edges know the same attributes as the scanner", async () => {
  const source = await read("../../../storage/model/src/spans/meaning/attributes.rs");
  const scanner = source.slice(source.indexOf("struct Attributes"));
  const offered = {};
  for (const arm of scanner.matchAll(/((?:b"[^"]+"[\s|]*)+)=>[\s{]*self\.(\w+)/g)) {
    const [, keys, field] = arm;
    const prefix = arm.index > scanner.indexOf("fn note_messaging") ? "messaging." : "";
    offered[field] = [...(offered[field] ?? []), ...strings(keys).map((key) => prefix + key)];
  }
  const page = await read("../web/counts/searches.js");
  const list = (name) => strings(page.match(new RegExp(`const ${name} = \\[([^\\]]*)\\]`))[1]);
  for (const [field, names] of Object.entries(LISTS)) {
    assert.deepEqual(names.flatMap(list).sort(), offered[field].sort(), field);
  }
  assert.deepEqual(list("GENERATED"), strings(source.match(/const GENERATED.*= \[([^\]]*)/)[1]));
});

function strings(source) {
  return [...source.matchAll(/"([^"]+)"/g)].map(([, text]) => text);
}
