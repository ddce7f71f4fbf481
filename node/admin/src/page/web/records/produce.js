/**
 * The dialog that produces a new record.
 * @module
 */

import { getJson, postJson } from "../lib/api.js";
import { h, render } from "../lib/dom.js";
import { commandText, shellQuote, wordsOn } from "../ui/command.js";
import { checkbox, field, input, nonEmptyLines, select } from "../ui/form.js";
import { FORMATS } from "./record.js";
import { openSendDialog } from "./send-dialog.js";

/** The fields that choose the schema or the format of a key or value. */
class EncodingFields {
  hasDefaultSubject = false;

  /**
   * @param {import("./query.js").Query} query
   * @param {import("./record.js").Part} part
   */
  constructor(query, part) {
    this.part = part;
    this.defaultSubject = `${query.topic}-${part}`;
    const choices = [["auto", "Topic's schema, or String"], ["subject", "Another subject or version…"], ...FORMATS];
    this.format = select(`${part}-format`, choices, query[`${part}_format`]);
    this.subject = input(`${part}-subject`, { value: this.defaultSubject, placeholder: this.defaultSubject });
    this.version = input(`${part}-version`, { type: "number", min: 1, placeholder: "latest" });
    this.message = input(`${part}-message`, { placeholder: "first" });
    this.subjectRow = h(
      "div",
      { class: "field-row", hidden: true },
      field("Subject", this.subject),
      field("Version", this.version),
      field("Protobuf message", this.message),
    );
    this.format.addEventListener("input", () => (this.subjectRow.hidden = this.format.value !== "subject"));
  }

  /** Displays the topic's subject. If the lookup fails, the node repeats it when it sends the record. */
  async lookUpSubject() {
    const latest = await getJson("subject", { name: this.defaultSubject }).catch(() => null);
    this.hasDefaultSubject = latest !== null;
    if (latest) render(this.format.options[0], `${latest.type}, version ${latest.version} of ${this.defaultSubject}`);
  }

  /** Returns the fields of the request, which have the names of the flags of `highwater produce`. */
  requestFields() {
    const prefix = this.part === "key" ? "key_" : "";
    if (this.format.value === "auto") return this.hasDefaultSubject ? { [`${prefix}schema`]: this.defaultSubject } : {};
    if (this.format.value !== "subject") return { [`${this.part}_format`]: this.format.value };
    return {
      [`${prefix}schema`]: this.subject.value.trim() || this.defaultSubject,
      [`${prefix}schema_version`]: this.version.valueAsNumber || undefined,
      [`${prefix}message`]: this.message.value.trim() || undefined,
    };
  }

  flags() {
    const fields = Object.entries(this.requestFields()).filter(([, value]) => value);
    return fields.map(([name, value]) => `--${name.replaceAll("_", "-")}=${value}`);
  }
}

/** @param {string} line */
function parseHeader(line) {
  const separator = line.indexOf("=");
  if (separator < 0) throw new Error(`A header is NAME=VALUE, and "${line}" has no equals sign.`);
  return [line.slice(0, separator), line.slice(separator + 1)];
}

/**
 * The formats default to those in which the browser displays the topic.
 * @param {import("./query.js").Query} query
 * @param {import("./send-dialog.js").SendListener} listener
 */
export function openProduceDialog(query, listener) {
  const { topic } = query;
  const key = input("key", { placeholder: "null" });
  const value = h("textarea", { name: "value", rows: 6, spellcheck: "false" });
  const headers = h("textarea", { name: "headers", rows: 2, spellcheck: "false", placeholder: "NAME=VALUE, one per line" });
  const partition = input("partition", { type: "number", min: 0, placeholder: "By key (murmur2)" });
  const keyEncoding = new EncodingFields(query, "key");
  const valueEncoding = new EncodingFields(query, "value");
  const commandLine = () => {
    const flags = [
      "--raw",
      ...(key.value ? [`--key=${key.value}`, ...keyEncoding.flags()] : []),
      ...(value.disabled ? ["--empty-as-null"] : valueEncoding.flags()),
      ...nonEmptyLines(headers).map((line) => `--header=${line}`),
      ...(partition.value ? [`--partition=${partition.value}`] : []),
      ...(query.avro_json ? [`--avro-json=${query.avro_json}`] : []),
    ];
    const text = value.disabled ? "" : value.value;
    return `printf %s ${shellQuote(text)} | ${commandText(wordsOn("produce", [topic], flags))}`;
  };
  const send = () =>
    postJson("records", {
      topic,
      placement_check: "refuse",
      partition: partition.value ? partition.valueAsNumber : null,
      key: key.value || null,
      value: value.disabled ? null : value.value,
      headers: nonEmptyLines(headers).map(parseHeader),
      avro_json: query.avro_json || undefined,
      ...keyEncoding.requestFields(),
      ...valueEncoding.requestFields(),
    });
  const fields = [
    h("div", { class: "field-row" }, field("Key", key), field("Key format", keyEncoding.format)),
    keyEncoding.subjectRow,
    field("Value (JSON, if it has a schema)", value),
    checkbox("Send a tombstone (null value)", { name: "null", oninput: () => void (value.disabled = !value.disabled) }),
    h("div", { class: "field-row" }, field("Value format", valueEncoding.format), field("Partition", partition)),
    valueEncoding.subjectRow,
    field("Headers", headers),
  ];
  const updateCommand = openSendDialog({ title: `Produce a record to ${topic}`, fields, commandLine, send, listener });
  Promise.all([keyEncoding.lookUpSubject(), valueEncoding.lookUpSubject()]).then(updateCommand);
}
