// The parts of the search page.

import assert from "node:assert/strict";
import { waitFor } from "./wait.js";

/** The rows of the listed traces, without those of their matching spans. */
export const traces = (page) => page.getByRole("table", { name: "Traces" }).locator("tr.trace");
export const openTrace = (row) => row.first().getByRole("link").first().click();
export const editor = (page) => page.getByRole("textbox", { name: "Query" });

/** The address of the page with a query. */
export const withQuery = (q, more = {}) => `/?${new URLSearchParams({ q, ...more })}`;

/** Waits until the text of the editor matches, and returns it. */
export function queryLike(page, pattern) {
  return waitFor(`a query like ${pattern}`, async () => {
    const text = await editor(page).inputValue();
    return pattern.test(text) && text;
  });
}

/** The ids of the listed traces, once the search has ended with `count`. */
export async function listed(page, count) {
  await page.locator("#results:not(.waiting)").waitFor();
  await traces(page)
    .nth(count - 1)
    .waitFor();
  const paths = await traces(page)
    .locator(".start a")
    .evaluateAll((links) => links.map((link) => link.pathname));
  assert.equal(paths.length, count);
  return paths.map((path) => path.split("/").pop());
}

/** Opens one of the operators' pages. */
export async function manage(page, name) {
  await page.getByRole("button", { name: "Manage" }).click();
  await page.getByRole("link", { name }).click();
}
