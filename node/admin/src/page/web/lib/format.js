/**
 * Formats numbers, sizes, durations and times for display. A missing value becomes a dash.
 * @module
 */

import { currentTimeZone, formatTimestamp } from "./time-zone.js";

const INTEGER_FORMAT = new Intl.NumberFormat("en");
const BYTE_UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];

/** @param {number | bigint | null | undefined} n */
export function formatNumber(n) {
  if (n === null || n === undefined) return "–";
  return INTEGER_FORMAT.format(typeof n === "bigint" ? n : Math.round(n));
}

/**
 * Formats a count with its noun: "1 group", "2 groups".
 * @param {number | bigint | null | undefined} n
 * @param {string} noun
 */
export function formatCount(n, noun) {
  return `${formatNumber(n)} ${noun}${Number(n) === 1 ? "" : "s"}`;
}

/**
 * Formats a number, or returns "unknown" where a dash could be mistaken for zero.
 * @param {number | bigint | null | undefined} n
 */
export function formatOrUnknown(n) {
  return n === null || n === undefined ? "unknown" : formatNumber(n);
}

/**
 * Abbreviates a number for charts and rates: 1.2 k, 3.4 M.
 * @param {number} n
 */
export function formatCompact(n) {
  if (n >= 1e9) return `${(n / 1e9).toFixed(1)} G`;
  if (n >= 1e6) return `${(n / 1e6).toFixed(1)} M`;
  if (n >= 1e4) return `${(n / 1e3).toFixed(1)} k`;
  return n > 0 && n < 10 && n % 1 !== 0 ? n.toFixed(1) : formatNumber(n);
}

/** @param {number | bigint | null | undefined} n */
export function formatBytes(n) {
  if (n === null || n === undefined) return "–";
  let unit = 0;
  let value = Number(n);
  while (value >= 1024 && unit + 1 < BYTE_UNITS.length) {
    value /= 1024;
    unit += 1;
  }
  return `${unit === 0 ? Math.round(value) : value.toFixed(1)} ${BYTE_UNITS[unit]}`;
}

/** @param {number | null | undefined} seconds */
export function formatDuration(seconds) {
  if (seconds === null || seconds === undefined) return "–";
  const whole = Math.floor(seconds);
  if (seconds === 0) return "0 s";
  if (whole < 60) return `${seconds.toFixed(1)} s`;
  if (whole < 3600) return `${Math.floor(whole / 60)} min ${whole % 60} s`;
  if (whole < 86400) return `${Math.floor(whole / 3600)} h ${Math.floor(whole / 60) % 60} min`;
  return `${Math.floor(whole / 86400)} d ${Math.floor(whole / 3600) % 24} h`;
}

/**
 * Drops trailing zeros: `2 KiB` for `2.0 KiB`, and `7 d` for `7 d 0 h`.
 * @param {string} formatted
 */
export function trimZeros(formatted) {
  return formatted.replace(".0 ", " ").replace(/ 0 \w+$/, "");
}

/**
 * Formats a timestamp in the chosen time zone, which it names. Omits today's date.
 * @param {number | bigint} ms
 */
export function formatTime(ms) {
  const zone = currentTimeZone();
  const timestamp = formatTimestamp(ms, zone);
  if (timestamp === String(ms)) return timestamp;
  const [today] = formatTimestamp(Date.now(), zone).split(" ");
  return `${timestamp.replace(`${today} `, "")} ${zone}`;
}

/**
 * Like {@link formatTime}, without milliseconds.
 * @param {number | bigint} ms
 */
export function formatClock(ms) {
  return formatTime(ms).replace(/\.\d{3} /, " ");
}
