/** Numbers and times as people read them. */

const BYTE_UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];

/** @param {number} value */
function short(value) {
  return number(Number(value.toFixed(value < 1 ? 2 : value < 100 ? 1 : 0)));
}

/** @param {number} value */
export function bytes(value) {
  const power = Math.min(Math.max(0, Math.floor(Math.log2(value) / 10)), BYTE_UNITS.length - 1);
  return `${short(value / 1024 ** power)} ${BYTE_UNITS[power]}`;
}

/** @param {number} value */
export function cores(value) {
  if (!value) return "0";
  return value < 1 ? `${short(value * 1000)}m` : `${short(value)} ${value === 1 ? "core" : "cores"}`;
}

/** @param {number} perSecond */
export function requestRate(perSecond) {
  return perSecond < 1 ? `${Math.max(1, Math.round(perSecond * 60))} req/min` : `${short(perSecond)} req/s`;
}

/** @param {number} share from 0 to 1 */
export function percentage(share) {
  return share > 0 && share < 0.001 ? "<0.1 %" : `${Number((share * 100).toFixed(share < 0.1 ? 1 : 0))} %`;
}

/** @param {number} seconds */
export function latency(seconds) {
  return seconds < 1 ? `${Math.max(1, Math.round(seconds * 1000))} ms` : `${short(seconds)} s`;
}

/**
 * Groups the digits of a number. Intl would do that too, but loading it delays the first view.
 * @param {number} value
 */
export function number(value) {
  return String(value).replace(/\B(?=(\d{3})+$)/g, ",");
}

/**
 * @param {number} count
 * @param {string} noun
 */
export function counted(count, noun) {
  const plural = noun.endsWith("ss") ? `${noun}es` : `${noun}s`;
  return `${number(count)} ${count === 1 ? noun : plural}`;
}

/** @type {Record<string, number>} */
const UNIT_SECONDS = { s: 1, m: 60, h: 3600, d: 86400, y: 365 * 86400 };
/** @type {[number, string][]} Each duration has the one or two units of the first limit that it is below. */
const DURATION_UNITS = [
  [120, "s"],
  [10 * 60, "ms"],
  [3 * 3600, "m"],
  [8 * 3600, "hm"],
  [2 * 86400, "h"],
  [8 * 86400, "dh"],
  [2 * 365 * 86400, "d"],
  [8 * 365 * 86400, "yd"],
];

/**
 * Formats an age or a duration as kubectl does, such as `90s`, `5m3s` or `2d`. The cells of the masters'
 * tables have the same format: see orchestra/objects/printers/ages.py.
 * @param {number} seconds
 */
export function duration(seconds) {
  const whole = Math.max(0, Math.floor(seconds));
  const [large = "y", small = ""] = DURATION_UNITS.find(([limit]) => whole < limit)?.[1] ?? "y";
  const largeSeconds = UNIT_SECONDS[large] ?? 1;
  const rest = Math.floor((whole % largeSeconds) / (UNIT_SECONDS[small] ?? Infinity));
  return `${Math.floor(whole / largeSeconds)}${large}${rest ? `${rest}${small}` : ""}`;
}

/**
 * Adds seconds to the duration in a text, such as `5m3s` or `2 (90s ago)`.
 * @param {string} text
 * @param {number} seconds
 */
export function advanced(text, seconds) {
  return text.replace(/\b(\d+[smhdy])+\b/, (found) => {
    const parts = [...found.matchAll(/(\d+)(\w)/g)];
    return duration(
      parts.reduce((sum, [, count, unit = ""]) => sum + Number(count) * (UNIT_SECONDS[unit] ?? 0), seconds),
    );
  });
}

/**
 * Returns the number for a quantity of Kubernetes, such as `250m`, `1Gi` or `1e3`.
 * @param {string} text
 */
export function quantity(text) {
  const [, amount = text, prefix = " ", binary] = /^(.*[\d.])([numkKMGTPE])(i?)$/.exec(text) ?? [];
  const power = "num KMGTPE".indexOf(prefix.replace("k", "K")) - 3;
  return Number(amount) * (binary ? 1024 : 1000) ** power;
}

/** @param {string} text */
export function decodeBase64(text) {
  return Uint8Array.from(atob(text), (letter) => letter.charCodeAt(0));
}

/**
 * Returns the time of day in this computer's zone.
 * @param {number} seconds
 * @param {boolean} [withSeconds]
 */
export function timeOfDay(seconds, withSeconds = true) {
  return new Date(seconds * 1000).toTimeString().slice(0, withSeconds ? 8 : 5);
}

/** @param {string} timestamp */
export function secondsOf(timestamp) {
  return Date.parse(timestamp) / 1000;
}

/** @param {string} message the text of an error, which begins in lower case */
export function sentence(message) {
  return `${message.charAt(0).toUpperCase()}${message.slice(1).replace(/\.$/, "")}.`;
}

/** @param {Counts | undefined} counts */
export function total(counts) {
  return Object.values(counts ?? {}).reduce((sum, count) => sum + count, 0);
}
