import { after, before } from "node:test";
import { startBrowser, withPage } from "./browser.js";
import { flush } from "./counts.js";
import { send } from "./otlp.js";
import { startProgram } from "./program.js";

/**
 * The common environment of the tests in a file: a browser and a cluster of `nodes`. Both start before the first test
 * and stop after the last one, even if the start fails. `spans` are sent before the first test; with `isCounted`,
 * their statistics are saved by then too. The other options are those of `startProgram`.
 */
export function setStage({ nodes = 1, spans = [], isCounted = false, ...options } = {}) {
  const programs = [];
  let browser;
  const clear = () => Promise.all([browser?.close(), ...programs.map((program) => program.stop())]);
  const startPrograms = async () => {
    while (programs.length < nodes) {
      programs.push(await startProgram({ ...options, joins: programs[0] }));
    }
    await send(programs[0], spans);
    if (isCounted) await flush(programs[0]);
  };
  before(async () => {
    const open = async () => {
      browser = await startBrowser();
    };
    const started = await Promise.allSettled([open(), startPrograms()]);
    const failed = started.find(({ status }) => status === "rejected");
    if (!failed) return;
    await clear();
    throw failed.reason;
  });
  after(clear);
  return {
    programs,
    send: (spans) => send(programs[0], spans),
    /** As `withPage` of browser.js, with URLs relative to the first node. */
    withPage: (use, options) => withPage(browser, use, { baseURL: programs[0].url, ...options }),
  };
}
