// Checks the hand-written types of the pages against the real program. The others come from the OpenAPI file.

import { execFile } from "node:child_process";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { setStage } from "./support/stage.js";
import { checkout } from "./support/traces.js";

const UI = fileURLToPath(new URL("..", import.meta.url));

const { traceId, spans } = checkout();
const stage = setStage({ spans });

const KEEP_ALL = "policies: [{name: all, type: always_sample}]";
/** The path of each request, the file and the name of its response type, and the body of a POST. */
const ANSWERS = [
  [`/v1/traces/${traceId}/spans?span=${spans[0].spanId}`, "lib/types.js", "SpansAnswer"],
  ["/v1/sampling/try", "sampling/result.js", "DryRun", { yaml: KEEP_ALL }],
  ["/v1/admin/policy", "sampling/apply.js", "Policy"],
  ["/v1/session", "lib/session.js", "Session"],
  ["/v1/tenant", "limits/main.js", "Tenant"],
  ["/v1/cluster", "cluster/health.js", "Cluster"],
  ["/v1/status", "cluster/main.js", "Status"],
];

/** A value as TypeScript source. Strings keep their literal types, so that they match unions of words. */
function literal(value) {
  if (typeof value === "string") return `${JSON.stringify(value)} as const`;
  if (Array.isArray(value)) return `[${value.map(literal).join(", ")}]`;
  if (value === null || typeof value !== "object") return JSON.stringify(value);
  const entries = Object.entries(value).map(
    ([key, one]) => `${JSON.stringify(key)}: ${literal(one)}`,
  );
  return `{ ${entries.join(", ")} }`;
}

test("what the program answers is what the pages expect", async () => {
  const parts = await Promise.all(
    ANSWERS.map(async ([path, file, type, body], at) => {
      const headers = { "Content-Type": "application/json" };
      const post = body && { method: "POST", headers, body: JSON.stringify(body) };
      const answer = await fetch(`${stage.programs[0].url}${path}`, post);
      const sample = literal(await answer.json());
      const expected = `import(${JSON.stringify(join(UI, "web", file))}).${type}`;
      // Assigning through a variable allows additional fields, which no page reads.
      return `const answer${at} = ${sample};\nexport const checked${at}: ${expected} = answer${at};\n`;
    }),
  );
  await promisify(execFile)("npm", ["run", "types"], { cwd: UI });
  const directory = await mkdtemp(join(tmpdir(), "spandrel-answers-"));
  try {
    const settings = { extends: join(UI, "tsconfig.json"), include: ["answers.ts"] };
    await writeFile(join(directory, "tsconfig.json"), JSON.stringify(settings));
    await writeFile(join(directory, "answers.ts"), parts.join("\n"));
    const compiler = join(UI, "node_modules/typescript/bin/tsc");
    await promisify(execFile)(process.execPath, [compiler, "--project", directory]).catch(
      (error) => {
        throw new Error(error.stdout);
      },
    );
  } finally {
    await rm(directory, { recursive: true, force: true });
  }
});
