/**
 * The display settings that the browser remembers: the time zone, and each topic's formats and columns.
 * @module
 */

import { session } from "../lib/session.js";
import { TIME_ZONE_STORAGE_KEY } from "../lib/time-zone.js";

/** @typedef {Partial<import("./query.js").Query>} Preferences */

const NAMES = /** @type {const} */ (["tz", "key_format", "value_format", "avro_json", "columns"]);

/**
 * Several clusters can share an origin, behind one proxy or one forwarded port.
 * @param {string} topic
 * @param {string} name
 */
function storageKey(topic, name) {
  return name === "tz" ? TIME_ZONE_STORAGE_KEY : `highwater/records/${session.cluster.id}/${topic}/${name}`;
}

/**
 * @param {string} topic
 * @returns {Preferences}
 */
export function loadPreferences(topic) {
  try {
    const entries = NAMES.map((name) => [name, localStorage.getItem(storageKey(topic, name))]);
    return Object.fromEntries(entries.filter(([, value]) => value !== null));
  } catch {
    // The user has disabled local storage.
    return {};
  }
}

/**
 * Stores the display settings among `changes`.
 * @param {string} topic
 * @param {Preferences} changes
 */
export function savePreferences(topic, changes) {
  try {
    for (const name of NAMES) {
      const value = changes[name];
      if (value !== undefined) localStorage.setItem(storageKey(topic, name), value);
    }
  } catch {
    // Local storage is disabled or full. The URL still holds the settings.
  }
}
