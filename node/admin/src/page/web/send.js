/**
 * The dialogs that send a record: a new one, or one that is there once more.
 * @module
 */

import { closeButton, field, input, linesOf, modal, select } from "./action.js";
import { commandText, quoted, shellLine, wordsOn } from "./command.js";
import { h, show } from "./dom.js";
import { ask, post } from "./live.js";
import { problem } from "./parts.js";

/** @typedef {{ partition: number, offset: number | bigint, schema?: string, key_schema?: string, notes?: string[] }} Receipt */

/** @param {Receipt} receipt */
function receiptOf({ partition, offset, schema, key_schema: keySchema, notes = [] }) {
  const schemas = [keySchema && `the key in ${keySchema}`, schema && `the value in ${schema}`].filter(Boolean).join(" and ");
  const sent = `The record was sent to partition ${partition}, offset ${offset}${schemas && `, with ${schemas}`}.`;
  return [h("p", { class: "callout" }, sent), ...notes.map((note) => h("p", { class: "callout warn" }, note))];
}

/**
 * Opens a dialog that stays open after sending, since one record is seldom enough.
 * @param {string} title
 * @param {HTMLElement[]} fields
 * @param {() => string} commandLine
 * @param {() => Promise<Receipt>} send
 * @returns {() => void} shows the command anew
 */
function openSender(title, fields, commandLine, send) {
  const status = h("div", { role: "status" });
  const where = h("div");
  const submit = h("button", { type: "submit", class: "primary" }, "Send");
  const refresh = () => show(where, shellLine(commandLine()));
  const onsubmit = async (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    refresh();
    submit.disabled = true;
    show(status, h("p", { class: "callout" }, "Waiting for the partition's leader to take the record…"));
    try {
      show(status, receiptOf(await send()));
      document.querySelector("#records")?.dispatchEvent(new Event("sent"));
    } catch (error) {
      // `fetch` fails so if no answer comes.
      const why = error instanceof TypeError ? "The node has not answered, so the record may or may not have been sent." : error;
      show(status, h("div", { class: "callout bad" }, problem(why)));
      if (!dialog.open) modal(title, problem(why), h("p", { class: "actions" }, closeButton("Close")));
    }
    submit.disabled = false;
    status.scrollIntoView({ block: "nearest" });
  };
  const dialog = modal(title, h("form", { id: "send", onsubmit, oninput: refresh }, h("fieldset", null, fields), status, where, h("p", { class: "actions" }, closeButton("Close"), submit)));
  refresh();
  return refresh;
}

/** The fields that choose the schema of a key or a value. */
class SchemaChoice {
  hasUsualSubject = false;

  /**
   * @param {string} topic
   * @param {"key" | "value"} part
   */
  constructor(topic, part) {
    this.usual = `${topic}-${part}`;
    this.prefix = part === "key" ? "key_" : "";
    this.mode = select(`${part}-schema`, [["usual", "The topic's, if it has one"], ["none", "None: send as typed"], ["other", "Another subject or version…"]]);
    this.subject = input(`${part}-subject`, { value: this.usual, placeholder: this.usual });
    this.version = input(`${part}-version`, { type: "number", min: 1, placeholder: "latest" });
    this.message = input(`${part}-message`, { placeholder: "the first" });
    this.field = field(`Schema of the ${part}`, this.mode);
    this.details = h("div", { class: "beside", hidden: true }, field("Subject", this.subject), field("Version", this.version), field("Protobuf message", this.message));
    this.mode.addEventListener("input", () => (this.details.hidden = this.mode.value !== "other"));
  }

  /** Names the topic's subject. Where that cannot be had, the node decides when the record is sent. */
  async lookUp() {
    const latest = await ask("subject", { name: this.usual }).catch(() => null);
    this.hasUsualSubject = latest !== null;
    if (latest) show(this.mode.options[0], `${this.usual} (${latest.type}, version ${latest.version})`);
  }

  /**
   * The fields of the request, which are named as the command's flags.
   * @returns {[string, string | number | undefined][]}
   */
  chosen() {
    const schema = `${this.prefix}schema`;
    if (this.mode.value === "none") return [[schema, ""]];
    if (this.mode.value === "usual") return this.hasUsualSubject ? [[schema, this.usual]] : [];
    return [
      [schema, this.subject.value.trim() || this.usual],
      [`${schema}_version`, this.version.valueAsNumber || undefined],
      [`${this.prefix}message`, this.message.value.trim() || undefined],
    ];
  }

  flags() {
    return this.chosen().flatMap(([name, value]) => (value ? [`--${name.replaceAll("_", "-")}=${value}`] : []));
  }
}

/** @param {string} line */
function headerOf(line) {
  const at = line.indexOf("=");
  if (at < 0) throw new Error(`A header is NAME=VALUE, and "${line}" has no equals sign.`);
  return [line.slice(0, at), line.slice(at + 1)];
}

/** @param {string} topic */
export function openSend(topic) {
  const key = input("key", { placeholder: "no key" });
  const value = h("textarea", { name: "value", rows: 4, spellcheck: "false" });
  const isNull = h("input", { type: "checkbox", name: "null", oninput: () => (value.disabled = isNull.checked) });
  const headers = h("textarea", { name: "headers", rows: 2, spellcheck: "false", placeholder: "NAME=VALUE, one on each line" });
  const partition = input("partition", { type: "number", min: 0, placeholder: "by key" });
  const [keySchema, valueSchema] = [new SchemaChoice(topic, "key"), new SchemaChoice(topic, "value")];
  const commandLine = () => {
    const flags = [
      "--raw",
      ...(key.value ? [`--key=${key.value}`, ...keySchema.flags()] : []),
      ...(isNull.checked ? ["--empty-as-null"] : valueSchema.flags()),
      ...linesOf(headers).map((line) => `--header=${line}`),
      ...(partition.value ? [`--partition=${partition.value}`] : []),
    ];
    return `printf %s ${quoted(isNull.checked ? "" : value.value)} | ${commandText(wordsOn("produce", [topic], flags))}`;
  };
  const send = () =>
    post("records", {
      topic,
      usual_schemas: true,
      partition: partition.value ? partition.valueAsNumber : null,
      key: key.value || null,
      value: isNull.checked ? null : value.value,
      headers: linesOf(headers).map(headerOf),
      ...Object.fromEntries([...keySchema.chosen(), ...valueSchema.chosen()]),
    });
  const fields = [
    h("div", { class: "beside" }, field("Key", key), keySchema.field),
    keySchema.details,
    field("Value (as JSON, if it has a schema)", value),
    h("label", { class: "each" }, isNull, "Send null, which deletes the key in a compacted topic"),
    h("div", { class: "beside" }, valueSchema.field, field("Partition", partition)),
    valueSchema.details,
    field("Headers", headers),
  ];
  const refresh = openSender(`Send a record to ${topic}`, fields, commandLine, send);
  Promise.all([keySchema.lookUp(), valueSchema.lookUp()]).then(refresh);
}

/** @param {{ topic: string, partition: number, offset: number | bigint, transaction?: string }} record */
export function openSendAgain({ topic, partition, offset, transaction }) {
  const reading = wordsOn("consume", [topic], ["--partition", `${partition}`, "--from", `${offset}`, "--until", `${BigInt(offset) + 1n}`, "--json"]);
  const writing = wordsOn("produce", [topic], ["--from-json"]);
  const what = `This appends a copy of offset ${offset} to partition ${partition} of ${topic}, so that its consumers get the record once more. Key, value and headers keep their bytes. The timestamp is new.`;
  const fate = transaction === "aborted" ? "This record's transaction was aborted." : "This record is not known to be committed.";
  const warnings = transaction ? [h("p", { class: "callout warn" }, `${fate} The copy belongs to no transaction, so every consumer gets it.`)] : [];
  openSender(
    "Send the record again",
    [h("p", null, what), ...warnings],
    () => `${commandText(reading)} | jq -c 'del(.timestamp)' | ${commandText(writing)}`,
    () => ask("send-again", { topic, partition, offset: `${offset}` }, { method: "POST", headers: { "Content-Type": "application/json" } }),
  );
}
