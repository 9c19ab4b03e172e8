// Copies a link to the clipboard.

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
  const link = url.href;
  try {
    await navigator.clipboard.writeText(link);
    notify("The link is copied.");
  } catch {
    // Browsers give no clipboard access to pages from another machine over plain HTTP.
    const field = element("input", { readonly: true, value: link, "aria-label": "Link" });
    openDialog("Copy this link", element("p", { class: "link" }, field));
    field.select();
  }
}
