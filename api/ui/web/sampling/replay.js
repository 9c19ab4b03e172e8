// Requests a dry run, whose response is a line of JSON for each step.

import { address } from "../lib/address.js";
import { ask, isAbort, Refusal } from "../lib/api.js";

/** @typedef {import("./result.js").DryRun} DryRun */

/**
 * @param {{ yaml: string, last: string }} body
 * @param {AbortSignal} signal closes the connection, which ends the work of the nodes
 * @param {(done: number) => void} progress from 0 to 1
 * @returns {Promise<DryRun>}
 */
export function replay(body, signal, progress) {
  return ask(address("/v1/sampling/try"), {
    method: "POST",
    headers: { "Content-Type": "application/json", Accept: "application/x-ndjson" },
    body: JSON.stringify(body),
    signal,
    read: async (response) => {
      for await (const line of lines(response)) {
        /** @type {{ progress?: number, answer?: DryRun, error?: import("../lib/types.js").ErrorDetail }} */
        const step = JSON.parse(line);
        if (step.answer) return step.answer;
        if (step.error) throw new Refusal(response.status, step.error);
        if (step.progress !== undefined) progress(step.progress);
      }
      throw new Error("The connection ended before the result came. Try again.");
    },
  });
}

/**
 * The whole lines of a response, until it ends or breaks.
 * @param {Response} response
 */
async function* lines(response) {
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (;;) {
    const piece = await reader?.read().catch((error) => {
      if (isAbort(error)) throw error;
    });
    if (!piece || piece.done) return;
    const parts = (rest + piece.value).split("\n");
    rest = parts.pop() ?? "";
    yield* parts.filter(Boolean);
  }
}
