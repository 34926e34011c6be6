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
  return `${number(count)} ${noun}${count === 1 ? "" : "s"}`;
}

/** @param {number} seconds */
export function duration(seconds) {
  const whole = Math.max(0, Math.floor(seconds));
  if (whole < 120) return `${whole} s`;
  if (whole < 2 * 3600) return `${Math.floor(whole / 60)} min`;
  return whole < 48 * 3600 ? `${Math.floor(whole / 3600)} h` : `${Math.floor(whole / 86400)} d`;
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
