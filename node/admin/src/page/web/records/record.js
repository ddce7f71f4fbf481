/**
 * The record as the API returns it, and access to its bytes.
 * @module
 */

import { getJson } from "../lib/api.js";

/** @typedef {"key" | "value"} Part */

/**
 * The stored bytes of a record or a header: as text if they are valid UTF-8, and otherwise as Base64.
 * @typedef {{ key?: string | null, value?: string | null, key_base64?: string, value_base64?: string }} KeyValue
 */

/**
 * @typedef {object} Schema
 * @property {number} [id]
 * @property {string} [guid]
 * @property {string} [type] absent if the registry has not returned the schema
 * @property {string} [message] the Protobuf message, unless it is the file's first
 * @property {boolean} [is_guess]
 * @property {string[]} [candidates] the subjects in which the id has different meanings
 */

/** @typedef {{ topic: string, partition: number | string, offset: number | bigint | string }} Position */

/**
 * @typedef {object} Metadata
 * @property {number | bigint} offset
 * @property {number | bigint} timestamp
 * @property {string} [topic_id] absent in a list
 * @property {number} size
 * @property {KeyValue[]} headers
 * @property {"open" | "aborted" | "unknown"} [transaction]
 * @property {(string | null)[]} [columns] the JSON of the requested fields, only in a list
 * @property {{ is_transactional: boolean, producer_id: number | null, compression: string } | null} [batch]
 */

/** @typedef {Partial<Record<`${Part}_${"json" | "format" | "undecoded"}`, string>>} Decoding */
/** @typedef {Position & Metadata & KeyValue & Decoding & { key_schema?: Schema, value_schema?: Schema }} KafkaRecord */
/** @typedef {{ key_format?: string, value_format?: string, avro_json?: string }} Codec */

/** The formats that need no schema, with their labels. */
export const FORMATS = [
  ["text", "String"],
  ["json", "JSON"],
  ["long", "Long"],
  ["int", "Integer"],
  ["short", "Short"],
  ["double", "Double"],
  ["float", "Float"],
  ["uuid", "UUID"],
  ["hex", "Hex"],
  ["base64", "Base64"],
];

/** Control characters that indicate binary data. Text can contain white space and terminal escape sequences. */
// eslint-disable-next-line no-control-regex -- the expression exists to find them
const BINARY = /[\u0000-\u0006\u000e-\u001a]/;
const DUMP_ROW_BYTES = 16;

/**
 * Identifies a record within its topic, as `partition:offset`.
 * @param {Position} position
 */
export function recordId({ partition, offset }) {
  return `${partition}:${offset}`;
}

/**
 * Fetches a record with its entire key and value. A list contains only their first 8 KiB.
 * @param {Position & { topic_id?: string }} position
 * @param {Codec} codec
 * @param {AbortSignal} [signal]
 * @returns {Promise<KafkaRecord>}
 */
export function fetchRecord({ topic, topic_id, partition, offset }, codec, signal) {
  return getJson("record", { topic, topic_id, partition, offset: String(offset), ...codec }, { signal });
}

/**
 * Returns the stored bytes, which are empty for null.
 * @param {KeyValue} record
 * @param {Part} part
 */
export function storedBytes(record, part) {
  const base64 = record[`${part}_base64`];
  if (base64 === undefined) return new TextEncoder().encode(record[part] ?? "");
  return fromBase64(base64);
}

/** @param {string} base64 */
export function fromBase64(base64) {
  return Uint8Array.from(atob(base64), (character) => character.charCodeAt(0));
}

/**
 * Returns the stored text, or `undefined` for null and for binary data.
 * @param {KeyValue} record
 * @param {Part} part
 */
export function storedText(record, part) {
  const text = record[part];
  return typeof text === "string" && !BINARY.test(text) ? text : undefined;
}

/**
 * Returns the decoded text, or else the stored text. Only a schema's JSON keeps the quotes of a string.
 * @param {KeyValue & Partial<KafkaRecord>} record
 * @param {Part} part
 */
export function displayText(record, part) {
  const json = record[`${part}_json`];
  if (json === undefined) return storedText(record, part);
  return record[`${part}_schema`] ? json : json.replaceAll('"', "");
}

/**
 * @param {Uint8Array} bytes
 * @param {string} [separator]
 */
export function toHex(bytes, separator = "") {
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join(separator);
}

/**
 * Formats bytes in rows of position, hexadecimal and ASCII.
 * @param {Uint8Array} bytes
 */
export function hexDump(bytes) {
  const rows = [];
  for (let start = 0; start < bytes.length; start += DUMP_ROW_BYTES) {
    const row = bytes.subarray(start, start + DUMP_ROW_BYTES);
    const ascii = String.fromCharCode(...row).replace(/[^ -~]/g, ".");
    rows.push(`${start.toString(16).padStart(4, "0")}  ${toHex(row, " ").padEnd(3 * DUMP_ROW_BYTES)} ${ascii}`);
  }
  return rows.join("\n");
}
