// Builds elements. Text from spans always becomes a text node, never markup.

/** @typedef {Node | string | null | undefined} Child */

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Record<string, string | number | boolean | EventListener | null | undefined>} [attributes] attributes;
 * functions are listeners; `null`, `undefined` and `false` omit an attribute
 * @param {...Child} children
 * @returns {HTMLElementTagNameMap[Tag]}
 */
export function element(tag, attributes = {}, ...children) {
  const made = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") {
      made.addEventListener(name, value);
    } else if (value !== null && value !== undefined && value !== false) {
      made.setAttribute(name, value === true ? "" : String(value));
    }
  }
  made.append(...present(children));
  return made;
}

/**
 * @param {Child[]} children
 * @returns {(Node | string)[]}
 */
function present(children) {
  /** @type {(Node | string)[]} */
  const kept = [];
  for (const child of children) {
    if (child !== null && child !== undefined) kept.push(child);
  }
  return kept;
}

/**
 * An element of the page's own HTML.
 * @param {string} id
 * @returns {HTMLElement}
 */
export function byId(id) {
  const found = document.getElementById(id);
  if (!found) throw new Error(`the page has no element ${id}`);
  return found;
}

/**
 * @param {string} id
 * @returns {HTMLInputElement}
 */
export function inputById(id) {
  return /** @type {HTMLInputElement} */ (byId(id));
}

/**
 * @param {Element} parent
 * @param {...Child} children
 */
export function fill(parent, ...children) {
  parent.replaceChildren(...present(children));
}

/**
 * Text from a client, isolated so that its direction does not affect the text around it.
 * @param {string} text
 * @param {string} [className]
 * @returns {HTMLElement}
 */
export function foreign(text, className) {
  return element("bdi", { class: className }, visible(text));
}

// Line breaks and tabs stay in values; `oneLine` replaces them in names.
const HIDDEN = new RegExp(
  "[\\u0000-\\u0008\\u000b-\\u001f\\u007f-\\u009f\\u061c\\u200b\\u200e\\u200f\\u2028-\\u202e\\u2060-\\u2069\\ufeff]",
  "g",
);

/**
 * Makes control and direction characters visible, which could disguise a text.
 * @param {string} text
 * @returns {string}
 */
export function visible(text) {
  return text.replace(HIDDEN, (character) => {
    const code = character.charCodeAt(0);
    if (code < 0x20) return String.fromCharCode(0x2400 + code);
    return `‹${code.toString(16).toUpperCase().padStart(4, "0")}›`;
  });
}

/**
 * As `visible`, for a name: on one line and with a limited length.
 * @param {string} text
 * @returns {string}
 */
export function oneLine(text) {
  if (text.trim() === "") return "(no name)";
  const cut = text.length > 400 ? `${text.slice(0, 400)}…` : text;
  return visible(cut.replace(/[\t\n]+/g, " "));
}

/** @param {string} text */
export function notify(text) {
  const notice = byId("notice");
  fill(notice, prose(text));
  clearTimeout(Number(notice.dataset.timer));
  notice.dataset.timer = String(setTimeout(() => notice.replaceChildren(), 6000));
}

/**
 * Fills a list of choices. An address may hold a value that is none of them.
 * @param {string} id
 * @param {string[][]} choices values and labels
 * @param {string} chosen
 */
export function offer(id, choices, chosen) {
  const all = choices.some(([value]) => value === chosen)
    ? choices
    : [...choices, [chosen, chosen]];
  fill(byId(id), ...all.map(([value, label]) => element("option", { value }, label)));
  inputById(id).value = chosen;
}

/**
 * A message of the node, in which backticks enclose code.
 * @param {string} text
 */
export function prose(text) {
  const parts = visible(text).split(/\x60([^\x60]+)\x60/);
  return element(
    "bdi",
    {},
    ...parts.map((part, at) => (at % 2 ? element("code", {}, part) : part)),
  );
}
