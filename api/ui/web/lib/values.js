// Displays values of attributes.

import { element, fill, visible } from "./dom.js";
import { counted } from "./format.js";

/** @typedef {import("./types.js").AnyValue} AnyValue */

/** The part of a long value, such as a stack trace or a query, that is shown at first. */
const [FOLDED_LINES, FOLDED_LETTERS] = [4, 140];
/** Each place for a line break is an element. The rest of a huge value breaks at blanks, or where it must. */
const MAX_BREAKS = 4000;

/**
 * The value as it is shown and copied. Arrays and maps are JSON.
 * @param {AnyValue | undefined} value
 */
export function wholeText(value) {
  return plainText(value) ?? JSON.stringify(plain(value), null, 1);
}

/**
 * Shows a text, folded if that hides enough to be worth a click.
 * @param {string} text
 */
export function textNode(text) {
  const isAddress = /^https?:\/\/[^\s]+$/.test(text) && URL.canParse(text);
  const body = isAddress
    ? element("a", { href: text, rel: "noopener noreferrer", target: "_blank" })
    : element("span");
  const lines = text.trimEnd().split("\n");
  if (lines.length <= FOLDED_LINES + 1 && text.length <= 1.5 * FOLDED_LETTERS) {
    body.append(breakable(text));
    return body;
  }
  const size = lines.length > 1 ? counted(lines.length, "line") : counted(text.length, "character");
  const button = element("button", { type: "button", class: "action unfold" });
  const show = (/** @type {boolean} */ isWhole) => {
    fill(body, breakable(isWhole ? text : excerpt(lines)));
    button.textContent = isWhole ? "Show less" : `Show all ${size}`;
    button.setAttribute("aria-expanded", String(isWhole));
  };
  button.addEventListener("click", () => {
    const wasWhole = button.getAttribute("aria-expanded") === "true";
    show(!wasWhole);
    if (wasWhole) button.scrollIntoView({ block: "nearest" });
  });
  show(false);
  return element("span", {}, body, button);
}

/**
 * The beginning of a text, up to the end of a word. Python names the failed call last, so its stack traces are shown
 * from that call on.
 * @param {string[]} lines
 */
function excerpt(lines) {
  const isPython = lines[0].startsWith("Traceback (most recent call last)");
  const first = isPython ? lines.findLastIndex((line) => line.startsWith('  File "')) : 0;
  const rest = lines.slice(Math.max(0, first));
  let text = rest.slice(0, FOLDED_LINES).join("\n");
  const isCut = text.length > FOLDED_LETTERS;
  if (isCut) text = text.slice(0, FOLDED_LETTERS).replace(/\b\w{1,40}$|\p{Surrogate}$/u, "");
  return `${first > 0 ? "…" : ""}${text.trimEnd()}${isCut || rest.length > FOLDED_LINES ? " …" : ""}`;
}

/**
 * As `foreign`, and allows line breaks after the punctuation in names, paths and queries, so that words stay whole.
 * @param {string} text
 */
export function breakable(text) {
  const shown = visible(text);
  const parts = shown.split(/(?<=\S[./\\,;:=&?(])(?=[\p{L}_"])|(?<=[/,])(?=\d)/u, MAX_BREAKS);
  const rest = shown.slice(parts.join("").length);
  const broken = parts.flatMap((part) => [element("wbr"), part]).slice(1);
  return element("bdi", {}, ...broken, rest);
}

/**
 * The text that a search compares; `null` for arrays, maps and bytes.
 * @param {AnyValue | undefined} value
 */
export function plainText(value) {
  if (!value) return "";
  if (value.stringValue !== undefined) return value.stringValue;
  if (value.intValue !== undefined) return String(value.intValue);
  if (value.boolValue !== undefined) return String(value.boolValue);
  if (value.doubleValue !== undefined) return String(value.doubleValue);
  if (value.arrayValue || value.kvlistValue || value.bytesValue !== undefined) return null;
  return "";
}

/**
 * @param {AnyValue | undefined} value
 * @returns {unknown}
 */
function plain(value) {
  if (value?.arrayValue) return (value.arrayValue.values ?? []).map(plain);
  if (value?.kvlistValue) {
    return Object.fromEntries(
      (value.kvlistValue.values ?? []).map((one) => [one.key, plain(one.value)]),
    );
  }
  if (value?.bytesValue !== undefined) return `base64:${value.bytesValue}`;
  if (value?.intValue !== undefined || value?.doubleValue !== undefined) {
    const text = plainText(value) ?? "";
    return Number.isSafeInteger(Number(text)) || /[.e]/.test(text) ? Number(text) : text;
  }
  return value?.boolValue ?? plainText(value);
}
