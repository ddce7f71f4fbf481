/**
 * One-line previews of keys and values.
 * @module
 */

import { h } from "../lib/dom.js";
import { badge } from "../ui/components.js";
import { displayText, storedBytes, toHex } from "./record.js";

/** @typedef {import("./record.js").KafkaRecord} KafkaRecord */

/** More than the widest screen displays. Longer text would only slow down the layout. */
const PREVIEW_LENGTH = 400;

/** @param {import("./record.js").Schema} schema */
export function explainGuess({ candidates }) {
  if (candidates) return `The id means different schemas in ${candidates.join(" and ")}. The first was used.`;
  return "The bytes fit this schema, but it was not found in the topic's subject.";
}

/**
 * Marks a record that a `read_committed` consumer may not receive.
 * @param {KafkaRecord} record
 */
export function transactionBadge({ transaction }) {
  switch (transaction) {
    case "open":
      return badge("open transaction", "warning", "With read_committed, consumers receive it only after a commit.");
    case "aborted":
      return badge("aborted", "danger", "With read_committed, consumers never receive it.");
    case "unknown":
      return badge("unknown if committed", "neutral", "The partition's leader did not report the state in time.");
    default:
      return null;
  }
}

/** @param {KafkaRecord} record */
export function keyPreview(record) {
  return h("span", { class: "record-preview key" }, preview(record, "key"));
}

/** @param {KafkaRecord} record */
export function valuePreview(record) {
  const content = record.value === null ? badge("tombstone", "neutral", "The value is null.") : preview(record, "value");
  return h("span", { class: "record-preview value" }, transactionBadge(record), content);
}

/**
 * @param {KafkaRecord} record
 * @param {import("./record.js").Part} part
 */
function preview(record, part) {
  if (record[part] === null) return [h("span", { class: "muted" }, "null")];
  if (record[part] === "") return [h("span", { class: "muted" }, "empty")];
  const schema = record[`${part}_schema`];
  const error = record[`${part}_undecoded`];
  const text = displayText(record, part) ?? `0x${toHex(storedBytes(record, part).subarray(0, PREVIEW_LENGTH))}`;
  return [
    error && badge("not decoded", "warning", error),
    schema?.is_guess && badge("guess", "warning", explainGuess(schema)),
    unescapeUnicode(text.length > PREVIEW_LENGTH ? `${text.slice(0, PREVIEW_LENGTH)}…` : text),
  ];
}

/**
 * Many JSON libraries escape all characters outside ASCII, which makes them unreadable.
 * @param {string} text
 */
function unescapeUnicode(text) {
  if (!/^\s*[{["]/.test(text)) return text;
  return text.replace(/\\(?:u([0-9a-fA-F]{4})|.)/g, (escape, digits) => {
    const code = parseInt(digits, 16);
    return code >= 0xa0 ? String.fromCharCode(code) : escape;
  });
}
