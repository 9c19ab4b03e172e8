// Copies links and values to the clipboard.

import { openDialog } from "./dialog.js";
import { element, notify } from "./dom.js";
import { session, tenantOf } from "./session.js";

/**
 * The link always names the tenant, because the token of its reader may belong to another one.
 * @param {string} address
 */
export async function copy(address) {
  const url = new URL(address, location.href);
  const known = await session;
  if (known && !url.searchParams.has("tenant")) {
    url.search += `${url.search ? "&" : ""}tenant=${tenantOf(known)}`;
  }
  await copyText(url.href, "Link");
}

/**
 * @param {string} text
 * @param {"Link" | "Value"} label
 */
export async function copyText(text, label) {
  const noun = label.toLowerCase();
  try {
    await navigator.clipboard.writeText(text);
    notify(`The ${noun} is copied.`);
  } catch {
    // Browsers give no clipboard access to pages from another machine over plain HTTP.
    const attributes = { class: "copied value", rows: 5, readonly: true, "aria-label": label };
    const field = element("textarea", attributes, text);
    openDialog(`Copy this ${noun}`, field);
    field.select();
  }
}
