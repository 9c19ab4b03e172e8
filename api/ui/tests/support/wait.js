import { setTimeout as pause } from "node:timers/promises";

/**
 * Polls until `condition` returns a truthy value, and returns that. Errors mean "not yet"; after the deadline the last
 * one is reported.
 */
export async function waitFor(what, condition, deadlineMs = 20_000, pauseMs = 50) {
  const deadline = performance.now() + deadlineMs;
  let last;
  for (;;) {
    try {
      last = undefined;
      const result = await condition();
      if (result) return result;
    } catch (error) {
      last = error;
    }
    if (performance.now() > deadline) {
      throw new Error(`after ${deadlineMs} ms still waiting for ${what}`, { cause: last });
    }
    await pause(pauseMs);
  }
}
