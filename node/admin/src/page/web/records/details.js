/**
 * Renders everything about one record: its metadata, key, value, headers, schemas and raw bytes.
 * @module
 */

import { isJsonContainer } from "../json.js";
import { getJson, request } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { formatBytes } from "../lib/format.js";
import { subjectUrl } from "../lib/links.js";
import { callout, copyButton, definitionList } from "../ui/components.js";
import { closeButton, dialogFooter, openDialog } from "../ui/dialog.js";
import { errorState, loadingState } from "../ui/states.js";
import { saveFile } from "./export.js";
import { explainGuess, transactionBadge } from "./preview.js";
import { displayText, fetchRecord, hexDump, storedBytes, storedText, toHex } from "./record.js";
import { currentTimeZone, formatTimestamp } from "../lib/time-zone.js";
import { expandableText, jsonTree } from "./tree.js";

/** @typedef {import("./record.js").KafkaRecord} KafkaRecord */
/** @typedef {import("./record.js").Part} Part */

const DUMP_BYTES_MAX = 16 * 1024;

/**
 * @param {KafkaRecord} record with its entire key and value
 * @param {string} timeZone
 * @param {import("./tree.js").FieldActions} [fieldActions]
 */
export function recordDetails(record, timeZone, fieldActions) {
  return h(
    "div",
    { class: "record-details" },
    definitionList([
      ["Timestamp", `${formatTimestamp(record.timestamp, timeZone)} ${timeZone}`],
      ["Size", describeSize(record)],
      ["Transaction", transactionBadge(record) ?? describeStableTransaction(record)],
    ]),
    partSection(record, "key"),
    partSection(record, "value", fieldActions),
    headerSection(record.headers),
  );
}

/**
 * Opens a record in a read-only dialog. A dead letter's preview has the original headers and timestamp, which stay.
 * @param {KafkaRecord} preview
 */
export async function openRecordDialog(preview) {
  const content = h("div", null, loadingState());
  const footer = dialogFooter(copyRecordButton(preview, {}), closeButton("Close"));
  openDialog(`Partition ${preview.partition}, offset ${preview.offset}`, content, footer);
  try {
    const record = { ...(await fetchRecord(preview, {})), headers: preview.headers, timestamp: preview.timestamp };
    content.replaceChildren(recordDetails(record, currentTimeZone()));
  } catch (error) {
    content.replaceChildren(errorState(error));
  }
}

/**
 * Copies the record as `highwater consume --json` prints it.
 * @param {KafkaRecord} record
 * @param {import("./record.js").Codec} codec
 */
export function copyRecordButton({ topic, topic_id, partition, offset }, codec) {
  return copyButton("Copy record", async () => {
    const range = { topic, topic_id, partition, from: `${offset}`, until: `${BigInt(offset) + 1n}` };
    const response = await request("search", { ...range, ...codec, export: "jsonl", uncommitted: true });
    const line = await response.text();
    if (!line.endsWith("\n")) throw new Error(`${topic}-${partition} no longer has a record at offset ${offset}.`);
    return line;
  });
}

/** @param {KafkaRecord} record */
function describeSize({ size, batch }) {
  const isCompressed = batch && batch.compression !== "none";
  return isCompressed ? `${formatBytes(size)} before ${batch.compression} compression` : formatBytes(size);
}

/** @param {KafkaRecord} record */
function describeStableTransaction({ batch }) {
  if (!batch) return "Committed, or not transactional";
  return batch.is_transactional ? `Committed by producer ${batch.producer_id}` : "Not transactional";
}

/**
 * @param {KafkaRecord} record
 * @param {Part} part
 * @param {import("./tree.js").FieldActions} [fieldActions]
 */
function partSection(record, part, fieldActions) {
  const title = h("h3", null, part === "key" ? "Key" : "Value");
  if (record[part] === null) {
    return h("section", null, title, h("p", { class: "muted" }, part === "key" ? "null" : "null (tombstone)"));
  }
  const bytes = storedBytes(record, part);
  const text = displayText(record, part) ?? `0x${toHex(bytes)}`;
  const schema = record[`${part}_schema`];
  const error = record[`${part}_undecoded`];
  const format = record[`${part}_format`];
  const summary = h("span", { class: "muted" }, formatBytes(bytes.length), format && [" · ", format]);
  return h(
    "section",
    { class: `record-${part}` },
    h("div", { class: "record-heading" }, title, summary, copyButton(`Copy ${part}`, () => text)),
    schema?.type && schemaLabel(schema, `${record.topic}-${part}`),
    error && callout("warning", `The ${part} cannot be decoded: ${error}`),
    schema?.is_guess && callout("warning", `The schema is a guess. ${explainGuess(schema)}`),
    h("div", { class: "record-content" }, isJsonContainer(text) ? jsonTree(text, fieldActions) : expandableText(text)),
    rawBytes(record, part, bytes),
  );
}

/**
 * Names a schema, and adds the link to its subject once the registry has responded.
 * @param {import("./record.js").Schema} schema
 * @param {string} defaultSubject
 */
function schemaLabel({ type, id, guid, message, candidates }, defaultSubject) {
  const label = h("p", { class: "muted" }, `${type} schema ${id ?? guid}`, message && `, message ${message}`);
  const addLink = (/** @type {{ subject: string, version: number }} */ { subject, version }) => {
    label.append(" · ", h("a", { href: subjectUrl(subject, version) }, `${subject} version ${version}`));
  };
  getJson("subject-of", { id: id ?? guid, usual: candidates?.[0] ?? defaultSubject }).then(
    (match) => match && addLink(match),
    (error) => label.append(h("span", null, ` (unknown subject: ${error.message})`)),
  );
  return label;
}

/**
 * @param {KafkaRecord} record
 * @param {Part} part
 * @param {Uint8Array<ArrayBuffer>} bytes
 */
function rawBytes(record, part, bytes) {
  const download = () => saveFile(new Blob([bytes]), `${record.topic}-${record.partition}-${record.offset}-${part}.bin`);
  const renderContent = () => {
    const text = storedText(record, part);
    return h(
      "div",
      null,
      text && isJsonContainer(text) && h("pre", { class: "record-content" }, expandableText(text)),
      h("pre", { class: "record-content hex-dump", tabindex: 0 }, hexDump(bytes.subarray(0, DUMP_BYTES_MAX))),
      h(
        "div",
        { class: "actions" },
        copyButton("Copy hex", () => toHex(bytes)),
        h("button", { type: "button", class: "small", onclick: download }, "Download"),
        bytes.length > DUMP_BYTES_MAX && h("small", null, `The first ${formatBytes(DUMP_BYTES_MAX)} are shown.`),
      ),
    );
  };
  const details = h("details", { class: "raw" }, h("summary", null, "Raw bytes"));
  details.addEventListener("toggle", () => details.append(renderContent()), { once: true });
  return details;
}

/** @param {import("./record.js").KeyValue[]} headers */
function headerSection(headers) {
  const rows = headers.flatMap((header) => {
    const content = (/** @type {Part} */ part) => {
      if (header[part] === null) return h("span", { class: "muted" }, "null");
      return expandableText(storedText(header, part) ?? `0x${toHex(storedBytes(header, part))}`);
    };
    return [h("dt", null, content("key")), h("dd", null, content("value"))];
  });
  return h(
    "section",
    null,
    h("div", { class: "record-heading" }, h("h3", null, "Headers"), h("small", null, headers.length || "none")),
    rows.length > 0 && h("dl", { class: "record-content record-headers" }, rows),
  );
}
