// Formats numbers and times.

const WHOLE = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });

export const ZONE_SETTING = "spandrel.zone";
/** Whether the reader has chosen the browser's time zone. Addresses and requests always have UTC. */
export const IS_LOCAL = localStorage.getItem(ZONE_SETTING) === "local";
/** The zone of several times, between which the offset may change. */
export const ZONE = IS_LOCAL ? "local time" : "UTC";

/** @param {number} number */
export function count(number) {
  return WHOLE.format(number);
}

/**
 * @param {number} number
 * @param {string} noun
 */
export function counted(number, noun) {
  return `${count(number)} ${noun}${number === 1 ? "" : "s"}`;
}

/**
 * Formats an estimate with two digits.
 * @param {number} number
 */
export function about(number) {
  if (number < 10) return count(number);
  const scale = 10 ** Math.max(0, Math.floor(Math.log10(Math.max(number, 1))) - 1);
  return count(Math.round(number / scale) * scale);
}

/**
 * Three digits. Only seconds keep trailing zeros, so that a column of them is easy to compare.
 * @param {number} number
 * @param {string} unit
 */
function threeDigits(number, unit) {
  const text = number.toFixed(number < 9.995 ? 2 : number < 99.95 ? 1 : 0);
  return `${unit === "s" ? text : Number(text)} ${unit}`;
}

/** @param {number} nanos */
export function duration(nanos) {
  const size = Math.abs(nanos);
  const sign = nanos < 0 ? "−" : "";
  if (size === 0) return "0 ms";
  if (size < 999.5) return `${sign}${Math.round(size)} ns`;
  if (size < 999.5e3) return sign + threeDigits(size / 1e3, "µs");
  if (size < 999.5e6) return sign + threeDigits(size / 1e6, "ms");
  if (size < 59.95e9) return sign + threeDigits(size / 1e9, "s");
  const seconds = Math.round(size / 1e9);
  if (seconds < 3600) return `${sign}${Math.floor(seconds / 60)} min ${seconds % 60} s`;
  const minutes = Math.round(seconds / 60);
  if (minutes < 2880) return `${sign}${Math.floor(minutes / 60)} h ${minutes % 60} min`;
  return `${sign}${count(minutes / 1440)} days`;
}

/**
 * A round duration, such as `5 min`.
 * @param {number} milliseconds
 */
export function stepText(milliseconds) {
  return duration(milliseconds * 1e6)
    .replace(/\.0+ s$/, " s")
    .replace(/ 0 (s|min)$/, "");
}

/** OTLP's span kinds by number. */
export const KINDS = ["unspecified", "internal", "server", "client", "producer", "consumer"];

/**
 * The value of a field, an aggregate or a label.
 * @param {import("./types.js").Value | undefined} value
 */
export function valueText(value) {
  if (value === null || value === undefined) return "nil";
  if (typeof value === "string") return value.trim() === "" ? JSON.stringify(value) : value;
  return JSON.stringify(value);
}

/** @param {number} share */
export function percent(share) {
  const hundredth = share * 100;
  if (hundredth > 0 && hundredth < 0.5) return "< 1 %";
  return `${Math.round(hundredth)} %`;
}

/** @param {number} bytes */
export function size(bytes) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  let unit = 0;
  let amount = bytes;
  while (amount >= 1024 && unit < units.length - 1) {
    amount /= 1024;
    unit += 1;
  }
  return `${unit === 0 ? amount : amount.toFixed(1)} ${units[unit]}`;
}

/**
 * Nanoseconds since 1970, as a BigInt because a number is not exact enough.
 * @param {string} instant
 */
export function nanosOf(instant) {
  const fraction = instant.slice(20, -1).padEnd(9, "0");
  return BigInt(Date.parse(`${instant.slice(0, 19)}Z`)) * 1_000_000n + BigInt(fraction);
}

/** @param {string | number} instant milliseconds, or a text, which without an offset is in UTC as in the API */
function millisecondsOf(instant) {
  if (typeof instant === "number") return instant;
  return Date.parse(/T[\d:.]+$/.test(instant) ? `${instant}Z` : instant);
}

/**
 * The milliseconds by which the chosen zone is ahead of UTC at that time.
 * @param {string | number} instant
 */
export function zoneOffsetMs(instant) {
  return IS_LOCAL ? -60_000 * new Date(millisecondsOf(instant)).getTimezoneOffset() : 0;
}

/**
 * The chosen zone at that time, such as `UTC` or `UTC+5:30`.
 * @param {string | number} instant
 */
export function zoneAt(instant) {
  const offset = zoneOffsetMs(instant);
  if (!offset) return "UTC";
  const size = new Date(Math.abs(offset)).toISOString().slice(11, 16);
  return `UTC${offset < 0 ? "−" : "+"}${size.replace(/^0|:00$/g, "")}`;
}

/**
 * Day and time in the chosen zone, such as `2026-12-21 22:00:00.000`. A text that is no time stays as it is.
 * @param {string | number} instant
 */
export function dayAndTime(instant) {
  const shifted = new Date(millisecondsOf(instant) + zoneOffsetMs(instant));
  if (Number.isNaN(shifted.getTime())) return String(instant);
  return shifted.toISOString().slice(0, -1).replace("T", " ");
}

/**
 * The instant that a field for day and time means in the chosen zone.
 * @param {string} typed
 */
export function typedInstant(typed) {
  return new Date(IS_LOCAL ? typed : `${typed}Z`).toISOString();
}

/** @param {string | number} instant */
export function dayOf(instant) {
  return dayAndTime(instant).slice(0, 10);
}

/**
 * The time of day in the chosen zone with milliseconds, as in logs.
 * @param {string | number} instant
 */
export function timeOfDay(instant) {
  return dayAndTime(instant).slice(11);
}

/**
 * @param {string} instant
 * @param {number} now milliseconds
 */
export function timeAndAge(instant, now) {
  const time = dayOf(instant) === dayOf(now) ? timeOfDay(instant) : dayAndTime(instant);
  return `${time} ${zoneAt(instant)}, ${ago(now - Date.parse(instant))}`;
}

/** @param {number} milliseconds */
export function ago(milliseconds) {
  const seconds = Math.round(milliseconds / 1000);
  if (seconds < -1) return "in the future by this browser's clock";
  if (seconds < 2) return "just now";
  if (seconds < 90) return `${seconds} seconds ago`;
  if (seconds < 5400) return `${Math.round(seconds / 60)} minutes ago`;
  if (seconds < 129600) return `${Math.round(seconds / 3600)} hours ago`;
  return `${Math.round(seconds / 86400)} days ago`;
}

/**
 * Turns a message of the node into a sentence: it starts with a lower-case letter and has no full stop.
 * @param {string} text
 */
export function sentence(text) {
  return `${text.charAt(0).toUpperCase()}${text.slice(1)}${/[.!?]$/.test(text) ? "" : "."}`;
}
