/**
 * The dialog that edits a record and sends it again. It submits only the changed parts; the node copies the others.
 * @module
 */

import { formatJson, isJsonContainer, minifyJson } from "../json.js";
import { postJson } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { commandText, wordsOn } from "../ui/command.js";
import { callout } from "../ui/components.js";
import { showToast } from "../ui/dialog.js";
import { field, input, select } from "../ui/form.js";
import { icon } from "../ui/icon.js";
import { button, iconButton } from "./controls.js";
import { areBytesEqual, bytesToText, textToBytes } from "./convert.js";
import { FORMATS, displayText, storedBytes, storedText, toHex } from "./record.js";
import { openSendDialog } from "./send-dialog.js";

/** @typedef {import("./record.js").KafkaRecord} KafkaRecord */
/** @typedef {import("./record.js").KeyValue} KeyValue */
/** @typedef {import("./record.js").Part} Part */

const ROWS_MAX = 16;
/** The formats whose text spells out bytes. The text of any other format is a value. */
const BYTE_FORMATS = ["hex", "base64"];

/**
 * Chooses a representation that converts back to the stored bytes. `restore` undoes what only served the editing.
 * @param {KeyValue & Partial<KafkaRecord>} record
 * @param {Part} part
 * @returns {{ format: string, text: string, restore?: (text: string) => string }}
 */
function editableForm(record, part) {
  if (record[part] === null) return { format: "null", text: "" };
  const json = record[`${part}_json`];
  if (json !== undefined) {
    if (record[`${part}_schema`]) return { format: "schema", text: formatJson(json), restore: minifyJson };
    return { format: record[`${part}_format`] ?? "text", text: displayText(record, part) ?? "" };
  }
  const text = storedText(record, part);
  if (text !== undefined && !text.includes("\r")) {
    if (!isJsonContainer(text)) return { format: "text", text };
    if (minifyJson(text) !== text) return { format: "json", text };
    return { format: "json", text: formatJson(text), restore: minifyJson };
  }
  // A text area converts all line endings to LF. That is reversible only if all of them are CRLF.
  if (text !== undefined && !/[\r\n]/.test(text.replaceAll("\r\n", ""))) {
    return { format: "text", text: text.replaceAll("\r\n", "\n"), restore: (edited) => edited.replaceAll("\n", "\r\n") };
  }
  return { format: "hex", text: toHex(storedBytes(record, part)) };
}

/** The text and the format of a key or value, of a record or of a header. */
class PartEditor {
  /**
   * @param {KeyValue & Partial<KafkaRecord>} record
   * @param {Part} part
   * @param {string} label
   */
  constructor(record, part, label) {
    this.original = editableForm(record, part);
    const { format, text } = this.original;
    this.storedBytes = storedBytes(record, part);
    /** The format of the text area's content, which stays while Null is selected. */
    this.textFormat = format;
    const name = label.toLowerCase().replace(" ", "-");
    const rows = Math.min(Math.max(text.split("\n").length, Math.ceil(text.length / 80)), ROWS_MAX);
    this.text = h("textarea", { name, rows, spellcheck: "false", "aria-label": label, disabled: format === "null" });
    this.text.value = text;
    this.text.setSelectionRange(0, 0);
    const schema = record[`${part}_schema`];
    const choices = [...FORMATS, ["null", label === "Value" ? "Null (tombstone)" : "Null"]];
    if (schema?.type) choices.unshift(["schema", `Same schema (${schema.type}, id ${schema.id ?? schema.guid})`]);
    this.format = select(`${name}-format`, choices, format);
    this.format.ariaLabel = `${label} format`;
    this.format.addEventListener("input", () => this.changeFormat());
  }

  /** Converts the text to the selected format, or selects the previous format again if that is impossible. */
  changeFormat() {
    const target = this.format.value;
    this.text.disabled = target === "null";
    if (target === "null") return;
    const converted = this.convertText(target);
    if (converted === null) {
      showToast(`This cannot be converted to ${this.format.selectedOptions[0].text}. Clear the field to replace it.`);
      this.format.value = this.textFormat;
      return;
    }
    this.text.value = converted;
    this.textFormat = target;
  }

  /**
   * Preserves the bytes if either format spells them out, and otherwise the value, as from Integer to Long.
   * @param {string} target
   */
  convertText(target) {
    const { original, textFormat: source } = this;
    const text = this.text.value;
    if (text === "" || source === target || ![source, target].some((format) => BYTE_FORMATS.includes(format))) return text;
    const isOriginal = source === original.format && text === original.text;
    // Only the node can encode with a schema.
    if (source === "schema" && !isOriginal) return null;
    const bytes = isOriginal ? this.storedBytes : textToBytes(source, this.restoredText());
    // Text that is invalid in the previous format was typed for the new one.
    if (bytes === null) return text;
    if (target === original.format && areBytesEqual(bytes, this.storedBytes)) return original.text;
    return bytesToText(target, bytes);
  }

  restoredText() {
    const restore = this.textFormat === this.original.format ? this.original.restore : undefined;
    return restore?.(this.text.value) ?? this.text.value;
  }

  isChanged() {
    return this.format.value !== this.original.format || this.text.value !== this.original.text;
  }

  /** Returns the part as `api/send-edited` expects it. */
  content() {
    const format = this.format.value;
    if (format === "null") return null;
    return { format, text: this.restoredText() };
  }

  section() {
    const heading = h("div", { class: "record-heading" }, h("h3", null, this.text.ariaLabel), this.format);
    return h("div", { class: "record-editor" }, heading, this.text);
  }
}

/** The list of headers, which preserves their order, duplicate names and binary data. */
class HeaderEditor {
  /** @type {Set<{ key: PartEditor, value: PartEditor }>} */
  rows = new Set();
  addButton = button([icon("plus"), "Add header"], () => this.add({ key: "", value: "" }).focus(), { class: "small" });
  heading = h("div", { class: "record-heading" }, h("h3", null, "Headers"), this.addButton);
  element = h("div", { class: "record-editor" }, this.heading);

  /** @param {KeyValue[]} headers */
  constructor(headers) {
    headers.forEach((header) => this.add(header));
    this.original = JSON.stringify(this.content());
  }

  /**
   * @param {KeyValue} header
   * @returns {HTMLElement} the field for its name
   */
  add(header) {
    const row = {
      key: new PartEditor(header, "key", "Header name"),
      value: new PartEditor(header, "value", "Header value"),
    };
    const remove = iconButton("trash-2", "Remove header", () => {
      this.rows.delete(row);
      element.remove();
      this.addButton.focus();
      this.element.dispatchEvent(new Event("input", { bubbles: true }));
    });
    const element = h("div", { class: "header-editor" }, row.key.text, row.value.text, row.value.format, remove);
    this.rows.add(row);
    this.element.append(element);
    return row.key.text;
  }

  isChanged() {
    return JSON.stringify(this.content()) !== this.original;
  }

  content() {
    return [...this.rows].map(({ key, value }) => ({ key: key.content(), value: value.content() }));
  }
}

/**
 * @param {KafkaRecord} record with its entire key and value
 * @param {import("./record.js").Codec} codec the options that have decoded it
 * @param {import("./send-dialog.js").SendListener} listener
 */
export function openEditDialog(record, codec, listener) {
  const { topic, partition, offset, transaction } = record;
  const editors = {
    key: new PartEditor(record, "key", "Key"),
    value: new PartEditor(record, "value", "Value"),
    headers: new HeaderEditor(record.headers),
  };
  editors.value.text.autofocus = true;
  const target = input("partition", { type: "number", min: 0, placeholder: `${partition}, or by key if the key changes` });
  const changed = () => Object.entries(editors).filter(([, editor]) => editor.isChanged());
  const send = () => {
    const body = {
      target_partition: target.value ? target.valueAsNumber : undefined,
      placement_check: "refuse",
      avro_json: codec.avro_json || undefined,
      ...Object.fromEntries(changed().map(([name, editor]) => [name, editor.content()])),
    };
    return postJson("send-edited", body, { topic, topic_id: record.topic_id, partition, offset: String(offset) });
  };
  const state = transaction === "aborted" ? "This record's transaction was aborted." : "This record may be uncommitted.";
  const fields = [
    h("p", { class: "muted" }, `Appends a copy to ${topic}, with a new timestamp. Unedited parts keep their exact bytes.`),
    transaction && callout("warning", `${state} The copy belongs to no transaction, so every consumer receives it.`),
    editors.key.section(),
    editors.value.section(),
    editors.headers.element,
    field("Partition", target),
  ];
  const commandLine = () => (changed().length === 0 && !target.value ? copyCommand(record) : null);
  openSendDialog({ title: `Edit and resend offset ${offset}`, fields, commandLine, send, listener });
}

/** @param {KafkaRecord} record */
function copyCommand({ topic, partition, offset }) {
  const range = ["--partition", `${partition}`, "--from", `${offset}`, "--until", `${BigInt(offset) + 1n}`];
  const consume = commandText(wordsOn("consume", [topic], [...range, "--json"]));
  return `${consume} | jq -c 'del(.timestamp)' | ${commandText(wordsOn("produce", [topic], ["--from-json", "--partition", `${partition}`]))}`;
}
