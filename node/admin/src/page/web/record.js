/**
 * A record: one line that folds out. Whatever is in it is shown as text.
 * @module
 */

import { h, visible } from "./dom.js";
import { bytes, number, time } from "./format.js";
import { begin, isNested, members } from "./json.js";
import { ask } from "./live.js";
import { recordActions } from "./record-actions.js";
import { schemaName, subjectAddress } from "./schemas.js";

/** So many entries of a JSON document are folded out at once. */
const ENTRIES_MAX = 200;
/** What is small is folded out from the beginning, down to this depth. */
const OPEN_MAX = { entries: 20, depth: 5 };
/** So many characters of a text are shown before somebody asks for the others. */
const LONG_MAX = 2000;

/**
 * Text that may be very long: its beginning, and a button for the rest.
 * @param {string} content
 */
function long(content) {
  if (content.length <= LONG_MAX) return [content];
  const rest = h("span", null, "…");
  const unfold = (/** @type {MouseEvent} */ event) => {
    rest.replaceWith(visible(content.slice(LONG_MAX)));
    /** @type {HTMLElement} */ (event.currentTarget).remove();
  };
  return [content.slice(0, LONG_MAX), rest, h("button", { type: "button", onclick: unfold }, `Show all ${number(content.length)} characters`)];
}

/**
 * A part of a JSON document, to be folded out if it has parts of its own. Numbers are as they stand in the text.
 * @param {string} document
 * @param {import("./json.js").Member} part
 * @param {string | number | undefined} name
 * @param {number} depth
 * @returns {HTMLElement}
 */
function tree(document, { start, end }, name, depth) {
  const label = name === undefined ? null : h("span", { class: "json-name" }, name === "" ? '""' : name, ": ");
  if (!isNested(document, start)) {
    const literal = document.slice(start, end);
    const kind = { '"': "string", t: "boolean", f: "boolean", n: "null" }[literal[0]] ?? "number";
    return h("div", { class: "json" }, label, h("span", { class: `json-${kind}` }, kind === "string" ? long(JSON.stringify(JSON.parse(literal))) : literal));
  }
  let count = 0;
  for (const all = members(document, start); !all.next().done; ) count += 1;
  const size = document[start] === "[" ? `[${count}]` : `{${count}}`;
  const parts = members(document, start);
  let shown = 0;
  const unfold = () => {
    more.remove();
    for (const until = Math.min(shown + ENTRIES_MAX, count); shown < until; shown += 1) {
      const part = /** @type {import("./json.js").Member} */ (parts.next().value);
      folded.append(tree(document, part, part.name === undefined ? shown : JSON.parse(part.name), depth + 1));
    }
    more.textContent = `and ${number(count - shown)} more`;
    if (shown < count) folded.append(more);
  };
  const more = h("button", { type: "button", onclick: unfold });
  const isOpen = depth === 0 || (count <= OPEN_MAX.entries && depth < OPEN_MAX.depth);
  const folded = h("details", { class: "json", open: isOpen, ontoggle: () => folded.open && shown === 0 && unfold() }, h("summary", null, label, h("span", { class: "quiet" }, size)));
  if (isOpen) unfold();
  return folded;
}

/**
 * Whether text is a JSON document with parts.
 * @param {unknown} content
 */
function isDocument(content) {
  return typeof content === "string" && isNested(content, begin(content)) && isJson(content);
}

/** @param {string} content */
function isJson(content) {
  try {
    JSON.parse(content);
    return true;
  } catch {
    return false;
  }
}

/** @param {{ candidates?: string[] }} schema */
function whyGuess({ candidates }) {
  if (candidates) return `The id means different schemas in ${candidates.join(" and ")}. The first was used.`;
  return "The bytes fit this schema, but it was not found in the topic's subject.";
}

/**
 * A key or value: as its schema reads it, or else as it was sent.
 * @param {any} record
 * @param {"key" | "value"} part
 */
export function text(record, part) {
  const json = record[`${part}_json`];
  if (json === undefined) return stored(record, part);
  const isGuess = record[`${part}_schema`].is_guess === true;
  return h("span", null, isGuess && h("span", { class: "tag warn guess", title: whyGuess(record[`${part}_schema`]) }, "guess"), json);
}

/**
 * A key or value as it was sent: text, or bytes that are none.
 * @param {any} record
 * @param {"key" | "value"} part
 */
function stored(record, part) {
  const base64 = record[`${part}_base64`];
  if (base64 !== undefined) return h("span", null, h("span", { class: "tag" }, "base64"), " ", base64);
  const content = record[part];
  return content === null ? h("span", { class: "quiet" }, "null") : h("span", null, content);
}

/**
 * A value on one line. Many programs write all but English letters as escapes, which nobody can read.
 * @param {any} record
 */
export function line(record) {
  if (record.value_undecoded !== undefined) return h("span", null, h("span", { class: "tag warn undecoded", title: record.value_undecoded }, "not decoded"), stored(record, "value"));
  if (record.value_json !== undefined || typeof record.value !== "string" || !/^\s*[{["]/.test(record.value)) return text(record, "value");
  const letter = (/** @type {string} */ escape, /** @type {string | undefined} */ code) => (code && parseInt(code, 16) >= 0xa0 ? String.fromCharCode(parseInt(code, 16)) : escape);
  return h("span", null, record.value.replace(/\\(?:u([0-9a-fA-F]{4})|.)/g, letter));
}

/**
 * Which schema a key or value names, and why it is shown as bytes if it is.
 * @param {any} record
 * @param {"key" | "value"} part
 */
function schemaOf(record, part) {
  const [schema, reason] = [record[`${part}_schema`], record[`${part}_undecoded`]];
  if (reason !== undefined) return h("div", { class: "late" }, `The ${part} is shown as bytes: ${reason}`);
  if (schema === undefined) return null;
  const name = linkedSchema(schema, schema.candidates?.[0] ?? `${record.topic}-${part}`);
  if (schema.is_guess) return h("div", { class: "late" }, `The schema of the ${part} is a guess: `, name, `. ${whyGuess(schema)} `, part === "key" && ["As sent: ", stored(record, part)]);
  return h("div", null, h("span", { class: "quiet" }, `Schema of the ${part} `), name);
}

/**
 * A schema's name. The link to its subject follows once the registry has told it.
 * @param {{ id?: number, guid?: string, type: string, message?: string }} schema
 * @param {string} usual the subject that is most likely to have it
 */
function linkedSchema(schema, usual) {
  const name = h("span", null, `${schema.type}, ${schemaName(schema)}`, schema.message && `, message ${schema.message}`);
  ask("subject-of", { id: schema.id ?? schema.guid, usual }).then(
    (found) => found && name.append(", ", h("a", { href: subjectAddress(found.subject, found.version) }, `${found.subject} version ${found.version}`)),
    (error) => name.append(h("span", { class: "quiet" }, ` (its subject is unknown: ${error.message})`)),
  );
  return name;
}

/** @param {any} record */
function whole(record) {
  const content = record.value_json ?? record.value;
  const asSent = () => h("pre", null, typeof record.value === "string" ? long(record.value) : stored(record, "value"));
  /** @type {HTMLElement} */
  let value = asSent();
  if (record.value_json === undefined ? isDocument(content) : isJson(content)) {
    const start = begin(content);
    const raw = h("details", { class: "raw", ontoggle: () => raw.childElementCount === 1 && raw.append(asSent()) }, h("summary", { class: "quiet" }, "As it was sent"));
    value = h("div", null, h("pre", null, tree(content, { start, end: content.length }, undefined, 0)), raw);
  }
  const headers = record.headers.map((/** @type {any} */ header) => h("tr", null, h("th", { scope: "row" }, text(header, "key")), h("td", null, text(header, "value"))));
  return [
    h("div", null, h("span", { class: "quiet" }, "Key "), h("code", null, text(record, "key"))),
    schemaOf(record, "key"),
    schemaOf(record, "value"),
    headers.length > 0 && h("table", { class: "headers" }, h("tbody", null, headers)),
    value,
  ];
}

/**
 * All of a record, once somebody folds it out: an element to show, and what its `details` calls.
 * @param {any} record with the beginnings of its key and value
 * @param {{ sendsAgain: boolean }} options a dead-letter record has its own way back
 */
export function unfolding(record, options) {
  const content = h("div", { class: "whole" });
  const unfold = async (/** @type {Event} */ event) => {
    if (!(/** @type {HTMLDetailsElement} */ (event.currentTarget).open) || content.hasChildNodes()) return;
    const { topic, partition, offset, headers } = record;
    const isShort = record.value_bytes + record.key_bytes > 8000 || record.value_json_is_cut || record.key_json_is_cut;
    try {
      const all = isShort ? { ...(await ask("record", { topic, partition, offset })), headers, transaction: record.transaction } : record;
      content.append(...whole(all).filter((part) => part instanceof Node), ...recordActions(all, options));
    } catch (error) {
      content.append(h("p", { class: "problem" }, error instanceof Error ? error.message : String(error)));
    }
  };
  return { content, unfold };
}

/**
 * The tags of records that a reader of committed records does not get: their kind, their text, and what they mean.
 * @type {Record<string, [string, string, string]>}
 */
const TRANSACTIONS = {
  open: ["tag warn", "open transaction", "Its transaction was open when the web UI read it. With read_committed, consumers get it only after a commit."],
  aborted: ["tag bad", "aborted", "Its transaction was aborted. With read_committed, consumers never get it."],
  unknown: ["tag", "unknown if committed", "The partition's leader did not tell in time whether it belongs to a transaction."],
};

/** @param {any} record */
function transaction(record) {
  if (record.transaction === undefined) return null;
  const [kind, name, title] = TRANSACTIONS[record.transaction];
  return h("span", { class: kind, title }, name);
}

/** @param {any} record */
export function entry(record) {
  const { content, unfold } = unfolding(record, { sendsAgain: true });
  return h(
    "details",
    { class: "record", ontoggle: unfold },
    h(
      "summary",
      null,
      h("time", null, time(record.timestamp)),
      h("span", { class: "quiet place" }, `${record.partition}@${record.offset}`),
      h("b", { class: "key" }, text(record, "key")),
      h("span", { class: "value" }, transaction(record), line(record)),
      h("span", { class: "quiet size" }, bytes(record.value_bytes)),
    ),
    content,
  );
}
