// The mark for a trace that is named after its earliest span, because it has no root.

import { element } from "./dom.js";

export const ABOUT_GUESSED_ROOT =
  "No span without a parent was received, so the earliest span gives the trace its name.";

export function guessedRoot() {
  return element("span", { class: "guessed", title: ABOUT_GUESSED_ROOT }, "guessed root");
}
