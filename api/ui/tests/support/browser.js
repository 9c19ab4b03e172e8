// Starts the installed Chromium.

import { accessSync, constants } from "node:fs";
import { delimiter, join } from "node:path";
import { chromium } from "playwright-core";
import { PATIENCE_MS } from "./wait.js";

/** The headless shell opens a page four times as fast as the whole browser. */
const NAMES = ["chromium-headless-shell", "chromium", "chromium-browser", "google-chrome"];

export const DESKTOP = { width: 1280, height: 800 };
export const PHONE = { width: 390, height: 844 };

/** Chromium sometimes crashes while it starts. */
const LAUNCHES = 3;

export async function startBrowser() {
  const executablePath = findChromium();
  for (let launch = 1; ; launch += 1) {
    try {
      return await chromium.launch({ executablePath });
    } catch (error) {
      if (launch === LAUNCHES) throw error;
    }
  }
}

/**
 * Calls `use` with an empty page of a new browser profile. Fails, regardless of the result of `use`, if the page threw
 * an error or the browser reported one. Browsers also report violations of the Content-Security-Policy and failed
 * requests as errors. `expected` matches reports that belong to the test.
 */
export async function withPage(browser, use, { expected, ...options } = {}) {
  const context = await browser.newContext({ viewport: DESKTOP, ...options });
  context.setDefaultTimeout(PATIENCE_MS);
  const complaints = [];
  const complain = (text) => {
    if (!expected?.test(text)) complaints.push(text);
  };
  context.on("weberror", (error) => complain(error.error().stack ?? String(error.error())));
  context.on("console", (message) => {
    if (message.type() === "error") complain(`${message.text()} (${message.location().url})`);
  });
  const page = await context.newPage();
  const outcome = await use(page, context).then(
    (value) => ({ value }),
    (error) => ({ error }),
  );
  // A route may still be changing the answer to a request that the test no longer waits for.
  if (!page.isClosed()) await page.unrouteAll({ behavior: "ignoreErrors" });
  await context.close();
  if (complaints.length > 0) {
    const reports = `the browser reported:\n  ${complaints.join("\n  ")}`;
    const message = outcome.error ? `${outcome.error.message}\n${reports}` : reports;
    throw new Error(message, { cause: outcome.error });
  }
  if (outcome.error) throw outcome.error;
  return outcome.value;
}

function findChromium() {
  if (process.env.CHROMIUM) return process.env.CHROMIUM;
  const directories = (process.env.PATH ?? "").split(delimiter);
  const found = NAMES.flatMap((name) => directories.map((directory) => join(directory, name)));
  const chromium = found.find(isExecutable);
  if (!chromium) throw new Error(`none of ${NAMES.join(", ")} is on PATH; or set CHROMIUM`);
  return chromium;
}

export function isExecutable(path) {
  try {
    accessSync(path, constants.X_OK);
    return true;
  } catch {
    return false;
  }
}
