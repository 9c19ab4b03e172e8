import { setTimeout as pause } from "node:timers/promises";

/**
 * Every wait ends after this time. It judges no speed: a debug build on a slow and busy machine takes over 15 seconds to
 * show a large trace, and a page may ask again only every 15 seconds.
 */
export const PATIENCE_MS = 60_000;

/**
 * Polls until `condition` returns a truthy value, and returns that. Errors mean "not yet"; after the deadline the last
 * one is reported.
 */
export async function waitFor(what, condition, deadlineMs = PATIENCE_MS, pauseMs = 50) {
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
