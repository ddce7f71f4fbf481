/**
 * Loads and formats a topic's settings, for their view and their editor.
 * @module
 */

import { getJson } from "./api.js";
import { formatBytes, formatDuration, trimZeros } from "./format.js";

/**
 * @typedef {object} Setting
 * @property {string} name
 * @property {string | null} value
 * @property {string} source
 * @property {string | null} inherited the value that applies without an override
 * @property {string | null} documentation
 */

const COMMON = ["cleanup.policy", "max.message.bytes", "min.insync.replicas", "retention.bytes", "retention.ms"];

/** @type {Record<string, Record<string, number>>} the units for each suffix of a setting's name */
const UNITS = {
  ms: { ms: 1, s: 1000, min: 60_000, h: 3_600_000, d: 86_400_000 },
  bytes: { b: 1, kib: 2 ** 10, mib: 2 ** 20, gib: 2 ** 30, tib: 2 ** 40, pib: 2 ** 50 },
};
const QUANTITY = /(\d+(?:\.\d+)?)\s*([a-z]+)\s*/g;

/**
 * Converts what {@link formatSetting} displays, such as `1 d 12 h` or `2 GiB`, to a plain number. Returns any other text
 * unchanged, for the node to validate.
 * @param {string} name
 * @param {string} text
 */
export function parseSettingValue(name, text) {
  const units = UNITS[name.split(".").at(-1) ?? ""];
  if (!units || text === "") return text;
  const [number] = text.split(" ");
  if (number !== text && formatSetting(name, number) === text) return number;
  const lowercase = text.toLowerCase();
  if (lowercase.replace(QUANTITY, "") !== "") return text;
  const amounts = [...lowercase.matchAll(QUANTITY)].map(([, amount, unit]) => Number(amount) * units[unit]);
  const total = Math.round(amounts.reduce((sum, amount) => sum + amount, 0));
  return Number.isSafeInteger(total) ? String(total) : text;
}

/** @param {Setting} setting */
export function isOverride(setting) {
  return setting.source === "topic";
}

/**
 * Returns the topic's overrides first, then commonly changed settings, then the rest.
 * @param {string} topic
 */
export async function loadSettings(topic) {
  /** @type {{ settings: Setting[] }} */
  const { settings } = await getJson("settings", { name: topic });
  const rank = (/** @type {Setting} */ setting) => (isOverride(setting) ? 0 : COMMON.includes(setting.name) ? 1 : 2);
  return settings.sort((left, right) => rank(left) - rank(right));
}

/**
 * Adds a readable form to a long duration or size: `604800000 (7 d)`.
 * @param {string} name
 * @param {string | null} value
 */
export function formatSetting(name, value) {
  const amount = Number(value);
  if (!Number.isSafeInteger(amount) || amount < 1000) return value || "none";
  if (name.endsWith(".ms")) return `${value} (${trimZeros(formatDuration(amount / 1000))})`;
  return name.endsWith(".bytes") ? `${value} (${trimZeros(formatBytes(amount))})` : value;
}
