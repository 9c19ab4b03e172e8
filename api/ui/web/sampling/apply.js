// Applies a policy file. The browser's login may only read, so this asks for an admin token. The token goes into the
// header of one request, and is stored nowhere. An administrator whom a proxy has signed in needs none.

import { ROOT } from "../lib/address.js";
import { message, Refusal, request } from "../lib/api.js";
import { openDialog } from "../lib/dialog.js";
import { element, prose } from "../lib/dom.js";
import { sentence } from "../lib/format.js";
import { session } from "../lib/session.js";

/** @typedef {{ version: number, yaml: string, warnings?: string[] }} Policy */

/** Printable ASCII without quotes. A header could not carry every other character. */
const TOKEN = /^[!#-&(-_a-~]+$/;

/**
 * Opens the dialog. It stays open while the token is refused.
 * @param {{ yaml: string, version: number }} body with the version that the file replaces
 * @param {string} remark on the dry run of this text
 * @param {{ applied: (policy: Policy) => void, refused: (error: unknown) => void }} page
 */
export async function askToApply(body, remark, page) {
  const isSignedIn = Boolean((await session)?.user);
  // Browsers offer to save passwords despite `off`, but not codes for one use.
  const field = element("input", {
    id: "admin-token",
    type: "password",
    autocomplete: "one-time-code",
    maxlength: 1024,
    required: !isSignedIn,
  });
  const refusal = element("p", { class: "error", role: "alert" });
  const button = element("button", { type: "submit", class: "boxed" }, "Apply");
  const submit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    const dialog = form.closest("dialog");
    const token = field.value.trim();
    field.value = "";
    refusal.textContent = "";
    button.disabled = true;
    try {
      const policy = await send(body, token);
      dialog?.close();
      page.applied(policy);
    } catch (error) {
      if (isAboutToken(error) && dialog?.open) {
        refusal.replaceChildren(prose(sentence(message(error))));
        button.disabled = false;
        field.focus();
      } else {
        dialog?.close();
        page.refused(error);
      }
    }
  };
  const form = element(
    "form",
    { submit },
    element("p", {}, `The draft replaces version ${body.version} for all tenants. ${remark}`),
    element("p", {}, element("label", { for: "admin-token" }, "Admin token"), field),
    element(
      "p",
      { class: "soft" },
      "It is sent with this change and not stored. ",
      isSignedIn
        ? "Leave it out if you are signed in as an administrator of all tenants."
        : "A page needs it in every access mode.",
      " To get one, run ",
      element("code", {}, "spandrel token create --role admin --name NAME"),
      " on a node's machine.",
    ),
    refusal,
    element("p", {}, button),
  );
  openDialog("Apply the policy", form);
}

/**
 * The request names no tenant, because the file is for all of them.
 * @param {{ yaml: string, version: number }} body
 * @param {string} token empty to rely on the sign-in
 * @returns {Promise<Policy>}
 */
async function send(body, token) {
  if (token && !TOKEN.test(token)) {
    const message = "This is not a token. Paste it alone, without quotes.";
    throw new Refusal(401, { code: "malformed_token", message });
  }
  return request(`${ROOT}/v1/admin/policy`, {
    method: "POST",
    headers: {
      "Content-Type": "application/json",
      ...(token ? { "X-Spandrel-Token": token } : {}),
    },
    body: JSON.stringify(body),
  });
}

/** @param {unknown} error */
function isAboutToken(error) {
  const isOfNode = error instanceof Refusal && error.detail.code !== "proxy";
  return isOfNode && (error.status === 401 || error.status === 403);
}
