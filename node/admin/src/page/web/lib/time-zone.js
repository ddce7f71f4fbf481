/**
 * Formats and parses times in the time zone that the user has chosen.
 * @module
 */

const DAY_MS = 86_400_000;
const LOCAL_TIME = /^(\d{4}-\d\d-\d\d)?[T ]*(\d\d?(?::\d\d){1,2}(?:[.,]\d+)?|(?<=[T ])\d\d)?$/i;

/** @type {Map<string, Intl.DateTimeFormat>} */
const formatters = new Map();

export const TIME_ZONE_STORAGE_KEY = "highwater/records/tz";

/** The zone of all views in this tab. An empty string means the browser's. */
let selectedZone = storedTimeZone();

function storedTimeZone() {
  try {
    const name = localStorage.getItem(TIME_ZONE_STORAGE_KEY) ?? "";
    return isTimeZone(name) ? name : "";
  } catch {
    // The user has disabled local storage.
    return "";
  }
}

export function selectedTimeZone() {
  return selectedZone;
}

/** @param {string} name */
export function selectTimeZone(name) {
  selectedZone = name;
}

/** The zone of every typed and displayed time. */
export function currentTimeZone() {
  return selectedZone || browserTimeZone();
}

export function timeHint() {
  return `For example 1h ago, 19:30 or 2026-11-22 19:30. The time zone is ${currentTimeZone()} unless you add one.`;
}

export function browserTimeZone() {
  return new Intl.DateTimeFormat().resolvedOptions().timeZone;
}

/** @param {string} timeZone */
function formatter(timeZone) {
  const format =
    formatters.get(timeZone) ?? new Intl.DateTimeFormat("sv-SE", { timeZone, dateStyle: "short", timeStyle: "medium" });
  formatters.set(timeZone, format);
  return format;
}

/** @param {string} name */
export function isTimeZone(name) {
  try {
    formatter(name);
    return true;
  } catch {
    return false;
  }
}

/**
 * Returns `2026-11-22 19:30:00.000`, or the number itself if it is no valid timestamp.
 * @param {number | bigint} milliseconds
 * @param {string} timeZone
 */
export function formatTimestamp(milliseconds, timeZone) {
  const date = new Date(Number(milliseconds));
  if (milliseconds < 0 || Number.isNaN(date.getTime())) return String(milliseconds);
  return `${formatter(timeZone).format(date)}.${String(date.getUTCMilliseconds()).padStart(3, "0")}`;
}

/**
 * Converts a time without a zone to UTC, and returns other positions, such as offsets or `1h ago`, unchanged.
 * When clocks change, a repeated time means its first occurrence, and a skipped time moves forward.
 * @param {string} position
 * @param {string} timeZone
 */
export function toUtcPosition(position, timeZone) {
  const [, typedDay, clock] = LOCAL_TIME.exec(position.trim()) ?? [];
  if (!typedDay && !clock) return position.trim();
  const day = typedDay ?? formatTimestamp(Date.now(), timeZone).slice(0, 10);
  const [hours, minutes = "00", seconds = "00"] = (clock ?? "00").replace(",", ".").split(":");
  const wallTime = Date.parse(`${day}T${hours.padStart(2, "0")}:${minutes}:${seconds}Z`);
  // Browsers turn February 30 into March. The node rejects it with an explanation.
  if (!(wallTime >= DAY_MS) || !new Date(wallTime).toISOString().startsWith(day)) return position;
  const offsetAt = (/** @type {number} */ time) =>
    Date.parse(`${formatTimestamp(time, timeZone).replace(" ", "T")}Z`) - time;
  const candidates = [wallTime - DAY_MS, wallTime + DAY_MS].map((time) => wallTime - offsetAt(time));
  return new Date(candidates.find((time) => time + offsetAt(time) === wallTime) ?? candidates[0]).toISOString();
}

/**
 * The inverse of {@link toUtcPosition}, for an input field.
 * @param {string} position
 * @param {string} timeZone
 */
export function toLocalPosition(position, timeZone) {
  if (!/^\d{4}-.*Z$/.test(position)) return position;
  const local = formatTimestamp(Date.parse(position), timeZone).replace(/\.000$/, "");
  return toUtcPosition(local, timeZone) === position ? local : position;
}
