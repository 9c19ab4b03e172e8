// The draft of the policy and its last result. They stay with the browser's tab, so that they survive a visit to an
// example, a reload and a new login.

import { ROOT } from "../lib/address.js";
import { notify } from "../lib/dom.js";

/**
 * @typedef {object} Draft
 * @property {string | null} text `null` while it is the file in force
 * @property {number} base the version from which the text began
 * @property {string} last the length of the window to replay
 * @property {{ text: string, tenant: string, answer: import("./result.js").DryRun } | null} trial
 */

/** A proxy may serve several clusters under one origin. */
const KEY = `spandrel.policy-draft${ROOT}`;

/** @returns {Draft} */
export function loadDraft() {
  const empty = { text: null, base: 0, last: "10m", trial: null };
  try {
    return { ...empty, ...JSON.parse(sessionStorage.getItem(KEY) ?? "{}") };
  } catch {
    return empty;
  }
}

/** @param {Draft} draft */
export function saveDraft(draft) {
  try {
    sessionStorage.setItem(KEY, JSON.stringify(draft));
  } catch {
    notify("The browser does not store the draft. It is lost when you leave this page.");
  }
}
