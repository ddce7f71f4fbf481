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
