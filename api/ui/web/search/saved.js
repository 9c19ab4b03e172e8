// Searches that this browser remembers, for each tenant. They have no time range.

import { parameters, ROOT } from "../lib/address.js";

const SAVED = [
  "q",
  "selected",
  "baseline",
  "include",
  "order",
  "column",
  "groupBy",
  "spss",
  "step",
];

const setting = () => `spandrel.saved${ROOT}:${parameters().get("tenant") ?? ""}`;
const stored = () => (localStorage.getItem(setting()) ?? "").split("\n").filter(Boolean);
const current = () =>
  String(new URLSearchParams([...parameters()].filter(([name]) => SAVED.includes(name))));

export const canSave = () => current() !== "";
export const isSaved = () => stored().includes(current());

/** Saves the search of the page, or forgets it if it is saved. */
export function toggleSaved() {
  const others = stored().filter((one) => one !== current());
  localStorage.setItem(setting(), (isSaved() ? others : [current(), ...others]).join("\n"));
}

/** The newest comes first. */
export function savedSearches() {
  return stored().map((one) => {
    const values = new URLSearchParams(one);
    const details = ["selected", "order", "groupBy", "column"].flatMap((name) =>
      values.getAll(name),
    );
    return { values, text: values.get("q") ?? "{}", kind: ["saved", ...details].join(", ") };
  });
}
