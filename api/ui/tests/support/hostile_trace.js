// A trace in which every text tries to be interpreted as markup, script or control characters.

import assert from "node:assert/strict";
import { KIND, newTraceId } from "./otlp.js";
import { spanId } from "./traces.js";

/** Scripts in these texts would set this property of the window. */
export const TRAP = "trapped";
export const MARKUP = `<img src=x onerror="window.${TRAP}=1"><script>window.${TRAP}=2</script>`;
const QUOTES = `"'\`><b onclick='window.${TRAP}=3'>&lt;&amp;\${window.${TRAP}=4}{{1}}`;
const URL_OF_SCRIPT = `javascript:window.${TRAP}=5`;
/** Reverses the text after it, and has unclosed isolates and marks. */
const DIRECTIONS = "gpj.\u202egnp.exe \u2067\u2066\u200f\u061c";
const CONTROLS = "a\u0000b\u0007c\u001b[31md\u007fe\u0085f\r\ng\u2028h\ufeff";
const LONG = "long-name-".repeat(2_000);
const LONE_SURROGATE = "half \ud83d of an emoji";
/** Names of properties that every object has. */
const INHERITED = ["__proto__", "constructor", "toString", "hasOwnProperty"];

export const HOSTILE_TEXTS = [
  ...[MARKUP, QUOTES, URL_OF_SCRIPT, DIRECTIONS, CONTROLS, LONG, LONE_SURROGATE, "", " "],
  ...INHERITED,
];

/** A root with markup in every field, and below it a span for each text, with that text in every field. */
export function hostileTrace() {
  const traceId = newTraceId();
  const startMs = Date.now() - 5_000;
  const span = (text, number) => ({
    traceId,
    spanId: spanId(number),
    parentSpanId: number > 1 ? spanId(1) : undefined,
    traceState: "vendor=%3Cb%3E",
    name: text,
    service: text,
    kind: KIND.server,
    scope: text,
    ...{ startMs, durationMs: 100, error: text },
    attributes: { [`${text}.key`]: text, "url.full": text, "http.route": text },
    resource: { "service.version": text, "host.name": text, [`${text}.resource`]: text },
    events: [{ name: text, attributes: { "exception.message": text, [`${text}.event`]: text } }],
    links: [{ traceId: newTraceId(), spanId: spanId(7), attributes: { [`${text}.link`]: text } }],
  });
  return { traceId, spans: [MARKUP, ...HOSTILE_TEXTS].map((text, at) => span(text, at + 1)) };
}

/** Checks that no text on the page has become markup, a script, a hidden character or too wide. */
export async function assertHarmless(page) {
  const found = await page.evaluate((trap) => {
    const hrefs = [...document.links].map((link) => link.protocol);
    return {
      trapped: globalThis[trap],
      elements: document.querySelectorAll("body :is(img, script, b[onclick])").length,
      protocols: hrefs.filter((protocol) => !["http:", "https:"].includes(protocol)),
      hidden: document.body.textContent.match(/\p{Bidi_Control}|(?!\s)\p{Cc}/gu),
      isWide: document.documentElement.scrollWidth > innerWidth,
    };
  }, TRAP);
  const harmless = { trapped: undefined, elements: 0, protocols: [], hidden: null, isWide: false };
  assert.deepEqual(found, harmless);
}
