// Loads the style sheets of code that a page loads on demand.

import { element } from "./dom.js";

/** @param {string} path below `web/` */
export function loadStyles(path) {
  const href = new URL(`../${path}`, import.meta.url).href;
  return new Promise((resolve) => {
    document.head.append(
      element("link", { rel: "stylesheet", href, load: resolve, error: resolve }),
    );
  });
}
