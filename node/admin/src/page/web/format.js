/**
 * Figures as people read them.
 * @module
 */

const WHOLE = new Intl.NumberFormat("en");
const UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];

/** @param {number | bigint | null | undefined} n */
export function number(n) {
  if (n === null || n === undefined) return "–";
  return WHOLE.format(typeof n === "bigint" ? n : Math.round(n));
}

/**
 * A figure with its noun: "1 group", "2 groups".
 * @param {number | bigint | null | undefined} n
 * @param {string} noun
 */
export function counted(n, noun) {
  return `${number(n)} ${noun}${Number(n) === 1 ? "" : "s"}`;
}

/**
 * A figure that may not be known.
 * @param {number | bigint | null | undefined} n
 */
export function known(n) {
  return n === null || n === undefined ? "unknown" : number(n);
}

/**
 * Short, for charts and rates: 1.2 k, 3.4 M.
 * @param {number} n
 */
export function short(n) {
  if (n >= 1e9) return `${(n / 1e9).toFixed(1)} G`;
  if (n >= 1e6) return `${(n / 1e6).toFixed(1)} M`;
  if (n >= 1e4) return `${(n / 1e3).toFixed(1)} k`;
  return n > 0 && n < 10 && n % 1 !== 0 ? n.toFixed(1) : number(n);
}

/** @param {number | bigint | null | undefined} n */
export function bytes(n) {
  if (n === null || n === undefined) return "–";
  let unit = 0;
  let value = Number(n);
  while (value >= 1024 && unit + 1 < UNITS.length) {
    value /= 1024;
    unit += 1;
  }
  return `${unit === 0 ? Math.round(value) : value.toFixed(1)} ${UNITS[unit]}`;
}

/** @param {number | null | undefined} seconds */
export function duration(seconds) {
  if (seconds === null || seconds === undefined) return "–";
  const whole = Math.floor(seconds);
  if (seconds === 0) return "0 s";
  if (whole < 60) return `${seconds.toFixed(1)} s`;
  if (whole < 3600) return `${Math.floor(whole / 60)} min ${whole % 60} s`;
  if (whole < 86400) return `${Math.floor(whole / 3600)} h ${Math.floor(whole / 60) % 60} min`;
  return `${Math.floor(whole / 86400)} d ${Math.floor(whole / 3600) % 24} h`;
}

/**
 * A round figure without its zeros: `2 KiB` for `2.0 KiB`, and `7 d` for `7 d 0 h`.
 * @param {string} figure
 */
export function terse(figure) {
  return figure.replace(".0 ", " ").replace(/ 0 \w+$/, "");
}

/**
 * A point in time on this computer's clock face, with the date unless it is today.
 * @param {number | bigint} ms
 */
export function time(ms) {
  const date = new Date(Number(ms));
  if (Number.isNaN(date.getTime())) return String(ms);
  const clock = `${date.toLocaleTimeString("en-GB")}.${String(date.getMilliseconds()).padStart(3, "0")}`;
  const isToday = date.toDateString() === new Date().toDateString();
  return isToday ? clock : `${date.toLocaleDateString("sv-SE")} ${clock}`;
}

export const TIME_HINT = "Such as 1h ago, 19:30 or 2026-11-22 19:30, on this computer's clock unless you add a zone.";

/**
 * Reads a time as {@link time} writes it, and gives it a zone: the node and the commands would take it for UTC. Other text stays.
 * @param {string} text
 */
export function zoned(text) {
  const [, day, clock] = /^(\d{4}-\d\d-\d\d)?[T ]*(\d\d?(?::\d\d){1,2}(?:[.,]\d+)?|(?<=[T ])\d\d)?$/i.exec(text.trim()) ?? [];
  if (!day && !clock) return text;
  const meant = day ?? new Date().toLocaleDateString("sv-SE");
  const [hours, minutes = "00", seconds = "00"] = (clock ?? "00").replace(",", ".").split(":");
  const date = new Date(`${meant}T${hours.padStart(2, "0")}:${minutes}:${seconds}`);
  // Browsers make March of February 30. The node refuses it.
  return date.toLocaleDateString("sv-SE") === meant ? date.toISOString() : text;
}
