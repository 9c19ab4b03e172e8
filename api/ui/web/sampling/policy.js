// The policy file: editing a draft, trying it on recent traces, and applying it.

import { address } from "../lib/address.js";
import { ask, isAbort, message, Refusal } from "../lib/api.js";
import { byId, element, fill, inputById, offer, prose, visible } from "../lib/dom.js";
import { counted, sentence } from "../lib/format.js";
import { session, tenantOf } from "../lib/session.js";
import { askToApply } from "./apply.js";
import { loadDraft, saveDraft } from "./draft.js";
import { Editor } from "./editor.js";
import { replay } from "./replay.js";
import { result } from "./result.js";

/** @typedef {import("./apply.js").Policy} Policy */

const WINDOWS = [
  ["1m", "minute"],
  ["10m", "10 minutes"],
  ["30m", "30 minutes"],
  ["1h", "hour"],
];

/** The policy names all tenants, so a team does not see it. */
export async function startPolicy() {
  const known = await session;
  if (known?.allTenants === false) return;
  byId("policy").hidden = false;
  try {
    const policy = await ask(address("/v1/admin/policy"));
    const tenant = known ? tenantOf(known) : "";
    new PolicyPart(policy, tenant, (known?.tenants.length ?? 1) > 1).start();
  } catch (error) {
    byId("unread").replaceChildren(prose(sentence(message(error))));
  }
}

class PolicyPart {
  /**
   * @param {Policy} inForce
   * @param {string} tenant whose traces are replayed
   * @param {boolean} hasOtherTenants
   */
  constructor(inForce, tenant, hasOtherTenants) {
    this.inForce = inForce;
    this.tenant = tenant;
    this.hasOtherTenants = hasOtherTenants;
    this.draft = loadDraft();
    this.editor = new Editor(() => {
      if (!this.running) say();
      this.update();
    });
    /** @type {AbortController | null} */
    this.running = null;
  }

  start() {
    byId("editing").hidden = false;
    this.editor.text = this.draft.text ?? this.inForce.yaml;
    offer("last", WINDOWS, this.draft.last);
    byId("last").addEventListener("change", () => this.update());
    byId("try").addEventListener("click", () => this.try());
    byId("stop").addEventListener("click", () => this.running?.abort());
    byId("apply").addEventListener("click", () => this.apply());
    byId("discard").addEventListener("click", () => {
      this.reset();
      say("The draft is discarded.");
      this.editor.input.focus();
    });
    byId("overrule").addEventListener("click", () => {
      this.draft.base = this.inForce.version;
      this.editor.clearFault();
      this.update();
      byId("apply").focus();
    });
    this.drawTrial();
    this.update();
  }

  /** The last result, if it is about the tenant of this page. */
  get trial() {
    return this.draft.trial?.tenant === this.tenant ? this.draft.trial : null;
  }

  /** Stores the draft, and draws all that depends on its text. */
  update() {
    const { draft, inForce, trial } = this;
    // A text area has no carriage returns.
    const isEdited = this.editor.text !== inForce.yaml.replace(/\r\n?/g, "\n");
    if (!isEdited) draft.base = inForce.version;
    draft.text = isEdited ? this.editor.text : null;
    draft.last = inputById("last").value;
    saveDraft(draft);
    byId("file-title").textContent = isEdited
      ? `Your draft, from version ${draft.base} of the policy`
      : `The policy in force, version ${inForce.version}`;
    byId("apply").toggleAttribute("disabled", !isEdited);
    byId("discard").hidden = !isEdited;
    byId("conflict").hidden = draft.base === inForce.version;
    byId("conflict-text").textContent =
      `Version ${inForce.version} was applied after you began, and your draft would undo its changes. Take over those that you want to keep:`;
    byId("newer").textContent = draft.base === inForce.version ? "" : visible(inForce.yaml);
    const isStale = trial !== null && trial.text !== this.editor.text;
    byId("stale").hidden = !isStale;
    byId("trial").classList.toggle("stale", isStale);
  }

  drawTrial() {
    const { trial } = this;
    byId("trial").hidden = !trial;
    const tenant = this.hasOtherTenants ? this.tenant : null;
    fill(byId("result"), ...(trial ? result(trial.answer, tenant) : []));
  }

  /** Returns to the file in force. */
  reset() {
    this.editor.text = this.inForce.yaml;
    this.draft.trial = null;
    this.drawTrial();
    this.update();
  }

  async try() {
    const { text } = this.editor;
    const bar = byId("progress");
    bar.removeAttribute("value");
    this.editor.clearFault();
    const running = new AbortController();
    this.setRunning(running);
    say("Replaying the traces…");
    try {
      const progress = (/** @type {number} */ done) => bar.setAttribute("value", String(done));
      const answer = await replay({ yaml: text, last: this.draft.last }, running.signal, progress);
      this.draft.trial = { text, tenant: this.tenant, answer };
      this.drawTrial();
      this.update();
      say();
      if (document.activeElement === byId("stop")) byId("trial-title").focus();
    } catch (error) {
      if (isAbort(error)) say("The replay is stopped.");
      else this.showFault(error, text);
    }
    this.setRunning(null);
  }

  /**
   * Swaps "Try" and "Stop", and hands the keyboard's focus from one to the other.
   * @param {AbortController | null} running
   */
  setRunning(running) {
    const [from, to] = (running ? ["try", "stop"] : ["stop", "try"]).map(byId);
    const hasFocus = document.activeElement === from;
    this.running = running;
    byId("running").hidden = !running;
    byId("try").toggleAttribute("disabled", running !== null);
    if (hasFocus) to.focus();
  }

  /**
   * @param {unknown} error
   * @param {string} sent
   */
  showFault(error, sent) {
    say();
    this.editor.showFault(error, sent);
  }

  apply() {
    const { trial } = this;
    const yaml = this.editor.text;
    const lost = trial?.text === yaml && trial.answer.lostErrors.traces;
    let remark = lost === false ? "You have not tried this text." : "";
    if (lost) remark = `When you tried it, it lost ${counted(lost, "failed trace")}.`;
    askToApply({ yaml, version: this.draft.base }, remark, {
      applied: (policy) => {
        this.inForce = policy;
        // The user may have closed the dialog and typed on.
        if (this.editor.text === yaml) this.reset();
        this.draft.base = policy.version;
        this.update();
        say(`The file is in force as version ${policy.version}.`, policy.warnings);
      },
      refused: (error) => this.refused(error, yaml),
    });
  }

  /**
   * @param {unknown} error
   * @param {string} sent
   */
  async refused(error, sent) {
    if (!(error instanceof Refusal) || error.detail.code !== "changed") {
      this.showFault(error, sent);
      return;
    }
    try {
      this.inForce = await ask(address("/v1/admin/policy"));
    } catch {
      // The refusal itself names both versions.
    }
    this.update();
    // A request that was repeated after a timeout finds its own file.
    if (this.draft.text === null) say(`The file is in force as version ${this.inForce.version}.`);
    else if (byId("conflict").hidden) this.showFault(error, sent);
    else this.showFault("The draft was not applied, because the policy has changed.", sent);
  }
}

/**
 * @param {string} [text]
 * @param {string[]} [warnings]
 */
function say(text = "", warnings = []) {
  const warned = warnings.map((one) =>
    element("p", { class: "warning" }, `Warning: ${visible(one)}`),
  );
  fill(byId("state"), element("p", {}, text), ...warned);
}
