// The login page: exchanges a token for a cookie, and returns to the page that asked for it.

import { parameters, ROOT } from "../lib/address.js";
import { message, request } from "../lib/api.js";
import { byId, fill, inputById, notify, oneLine, prose } from "../lib/dom.js";
import { startOpenFrame } from "../lib/frame.js";
import { session } from "../lib/session.js";

/** No token contains these, but a file or a message may have them around one. */
const QUOTES = /["'`‘’“”]/;

/** The page to return to: only one of this node, so that a link cannot lead to another site or application. */
function nextPage() {
  const start = `${location.origin}${ROOT}/`;
  const path = parameters().get("next") ?? "/";
  if (!path.startsWith("/")) return start;
  const next = new URL(`${location.origin}${ROOT}${path}`).href;
  return next.startsWith(start) ? next : start;
}

const token = inputById("token");

byId("login").addEventListener("submit", async (event) => {
  event.preventDefault();
  byId("refusal").textContent = "";
  try {
    if (QUOTES.test(token.value)) throw new Error("The token is in quotes. Paste it without them.");
    await request(`${ROOT}/login`, {
      method: "POST",
      headers: { "Content-Type": "application/json" },
      body: JSON.stringify({ token: token.value.trim() }),
    });
    location.assign(nextPage());
  } catch (error) {
    fill(byId("refusal"), prose(message(error)));
    token.focus();
  }
});
// Until here the browser would have submitted the form itself, which the content security policy blocks.
byId("submit").removeAttribute("disabled");

const tenant = parameters().get("tenant");
if (tenant) byId("wanted").textContent = `The link is for tenant “${oneLine(tenant)}”.`;
if (parameters().has("out")) notify("Logged out.");
startOpenFrame();
token.focus();
if ((await session)?.user) location.replace(nextPage());
