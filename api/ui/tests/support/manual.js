// Runs the commands of the manual as they stand there.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { readFile } from "node:fs/promises";
import { delimiter, dirname } from "node:path";
import { promisify } from "node:util";
import { BINARY, environment } from "./program.js";
import { waitFor } from "./wait.js";

/** Numbers, times, units, ids and omissions, which differ from run to run. Versions do not. */
const VARIES = /^([+<]?\d+(\.\d+)?|\d{4}-\S+|[nµm]?s|\S*[0-9a-f]{32}|\.\.\.)$/;
const ANSWER_MS = 120_000;
const ASK_AGAIN_MS = 1_000;

const readManual = (file) => readFile(new URL(`../../../../docs/${file}`, import.meta.url), "utf8");

/** The first block of code in a language below a heading of the manual. */
export async function fromManual(file, heading, language) {
  const manual = await readManual(file);
  const block = manual.split(`# ${heading}\n`)[1]?.split(`\`\`\`${language}\n`)[1];
  assert.ok(block, `${file} has no block of ${language} below "${heading}"`);
  return block.split("```")[0];
}

/** Runs lines of a shell in the program's directory, and returns their output. */
export async function shell(program, script, settings = {}) {
  const PATH = dirname(BINARY) + delimiter + process.env.PATH;
  const env = { ...environment(), PATH, SPANDREL_ADDR: program.url, ...settings };
  const options = { cwd: program.directory, env };
  return (await promisify(execFile)("sh", ["-ec", script], options)).stdout;
}

/** Each block of commands on a page, with the output that the page shows right below it. */
export async function stepsOf(file) {
  const blocks = (await readManual(file)).matchAll(/```sh\n(.*?)```(?:\s+```text\n(.*?)```)?/gs);
  return [...blocks].map(([, script, shown = ""]) => ({ script, shown }));
}

/** Each shown line must have a printed one with all its words, apart from those that vary. */
function assertPrints(printed, shown) {
  const lines = (text) => text.split("\n").map((line) => line.match(/\S+/g) ?? []);
  for (const words of lines(shown)) {
    const fits = (line) => words.every((word) => VARIES.test(word) || line.includes(word));
    assert.ok(lines(printed).some(fits), `no line is like "${words.join(" ")}":\n${printed}`);
  }
}

/** Runs steps against the program, as in one terminal. A query is repeated until its spans have arrived. */
export async function follow(program, steps, settings = {}) {
  let exported = "";
  for (const step of steps) {
    const script = step.script.replaceAll("http://127.0.0.1:4318", program.otlpUrl);
    const run = async () =>
      assertPrints(await shell(program, exported + script, settings), step.shown);
    if (script.startsWith("spandrel query")) {
      await waitFor(script, () => run().then(() => true), ANSWER_MS, ASK_AGAIN_MS);
    } else {
      await run();
    }
    exported += (script.match(/^export .*\n/gm) ?? []).join("");
  }
}
