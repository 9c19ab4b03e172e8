// Starts the real program with its own directory.

import { spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { closeSync, openSync, readFileSync } from "node:fs";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { waitFor } from "./wait.js";

const ROOT = fileURLToPath(new URL("../../../../", import.meta.url));
export const BINARY = resolve(ROOT, process.env.SPANDREL_BIN ?? "target/debug/spandrel");
/** Below the ephemeral ports: an outgoing connection could take one of those before the program does. */
const PORTS = [12_000, 32_000];
/** Before it ends, the program makes all accepted spans durable. */
const STOP_MS = 20_000;
const LOG_LINES = 30;

const running = new Set();
process.on("exit", () => {
  for (const child of running) child.kill("SIGKILL");
});
for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"]) {
  process.once(signal, () => process.exit(1));
}

/**
 * Starts a node and waits until it is ready. It keeps every trace unless `policy` (the text of a file) says otherwise.
 * `demo` sends the traffic of the demo shop, under the default policy. `joins` is another program whose cluster
 * the node joins.
 */
export async function startProgram({ demo = false, policy, joins } = {}) {
  const directory = await mkdtemp(join(tmpdir(), "spandrel-ui-"));
  const [http, grpc, otlp, link] = await freePorts(4);
  const log = join(directory, "log");
  const output = openSync(log, "w");
  const policyFile = join(directory, "policy.yaml");
  if (policy) await writeFile(policyFile, policy);
  const child = spawn(
    BINARY,
    [
      ...(joins ? ["node", "join", joins.link] : ["node", "start"]),
      ...(demo ? ["--demo"] : []),
      ...(policy ? ["--policy", policyFile] : joins || demo ? [] : ["--keep-all"]),
      ...["--data-dir", join(directory, "data"), "--disk-reserve", "64MiB"],
      ...["--http-addr", `127.0.0.1:${http}`, "--link-addr", `127.0.0.1:${link}`],
      ...["--otlp-grpc-addr", `127.0.0.1:${grpc}`, "--otlp-http-addr", `127.0.0.1:${otlp}`],
    ],
    { stdio: ["ignore", output, output], env: environment() },
  );
  closeSync(output);
  running.add(child);
  let failure;
  child.once("error", (error) => {
    failure = error;
  });
  const ended = new Promise((resolve) => {
    for (const event of ["exit", "error"]) child.once(event, resolve);
  }).then(() => running.delete(child));
  const hasEnded = () => !running.has(child);

  const program = {
    url: `http://127.0.0.1:${http}`,
    link: `127.0.0.1:${link}`,
    otlpUrl: `http://127.0.0.1:${otlp}`,
    otlpGrpc: `127.0.0.1:${grpc}`,
    directory,
    log: () => readFileSync(log, "utf8"),
    kill: async () => {
      child.kill("SIGKILL");
      await ended;
    },
    stop: async () => {
      child.kill("SIGTERM");
      const timer = setTimeout(() => child.kill("SIGKILL"), STOP_MS);
      await ended;
      clearTimeout(timer);
      await rm(directory, { recursive: true, force: true });
    },
  };
  try {
    await waitFor(
      "the program to be ready",
      async () => hasEnded() || (await fetch(`${program.url}/ready`)).ok,
    );
    if (hasEnded()) throw failure ?? new Error("the program ended");
  } catch (cause) {
    const lines = program.log().trimEnd().split("\n").slice(-LOG_LINES);
    await program.stop();
    if (cause.code === "ENOENT") throw new Error(`${BINARY} is missing: cargo build -p spandrel`);
    throw new Error(`${BINARY} did not start: ${cause.message}\n${lines.join("\n")}`, { cause });
  }
  return program;
}

/** The environment without Spandrel's settings, which must not affect the tests. */
export function environment() {
  const entries = Object.entries(process.env).filter(([name]) => !name.startsWith("SPANDREL_"));
  return Object.fromEntries(entries);
}

/** All ports are bound at the same time, so that they differ. */
export async function freePorts(count) {
  const held = [];
  while (held.length < count) {
    const server = createServer().listen(randomInt(...PORTS), "127.0.0.1");
    await once(server, "listening").then(
      () => held.push(server),
      () => {},
    );
  }
  const ports = held.map((server) => server.address().port);
  await Promise.all(held.map((server) => new Promise((resolve) => server.close(resolve))));
  return ports;
}
