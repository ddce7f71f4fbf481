/**
 * Registering a schema after its verdict, and setting a subject's compatibility level.
 * @module
 */

import { actionButton, field, goTo, input, linesOf, openAction, select } from "./action.js";
import { commandOn } from "./command.js";
import { h } from "./dom.js";

/** @typedef {{ name: string, subject: string, version: number }} Reference */
/** @typedef {{ subject: string, type: string, pretty: string, references: Reference[] }} Version */

const TYPES = [["AVRO", "Avro"], ["PROTOBUF", "Protobuf"], ["JSON", "JSON Schema"]];
const LEVELS = ["BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE", "NONE"];
const LEVELS_EXPLAINED =
  "BACKWARD: a new schema must read old records. FORWARD: the old schema must read new records. FULL: both. " +
  "TRANSITIVE compares with all versions, not only the latest. NONE checks nothing.";

/**
 * @param {string} line
 * @returns {Reference}
 */
function reference(line) {
  const parts = /^([^=]+)=(.+):(\d+)$/.exec(line);
  if (!parts) throw new Error(`${line}: a reference is NAME=SUBJECT:VERSION`);
  return { name: parts[1], subject: parts[2], version: Number(parts[3]) };
}

/** @param {Version} from what the form begins with */
function registerSchema(from) {
  const isNew = from.subject === "";
  const name = input("subject");
  const type = select("type", TYPES, from.type);
  const schema = h("textarea", { name: "schema", rows: 10, spellcheck: "false", autofocus: !isNew });
  schema.value = from.pretty;
  schema.setSelectionRange(0, 0);
  const references = h("textarea", { name: "references", rows: 2, spellcheck: "false" });
  references.value = from.references.map((it) => `${it.name}=${it.subject}:${it.version}`).join("\n");
  const subject = () => (isNew ? name.value.trim() : from.subject);
  const isFilled = () => subject() !== "" && schema.value.trim() !== "";
  const flags = () => ["--type", type.value.toLowerCase(), ...linesOf(references).flatMap((line) => ["--reference", line])];
  openAction({
    title: isNew ? "Register a schema" : `New version of ${from.subject}`,
    verb: "Register",
    route: "register-schema",
    fields: [
      h("div", { class: "pair" }, isNew && field("Subject", name, "Such as orders-value"), field("Type", type)),
      field("Schema", schema),
      h("details", { open: from.references.length > 0 }, h("summary", { class: "quiet" }, "References"), field("One NAME=SUBJECT:VERSION a line", references)),
    ],
    request: () => (isFilled() ? { subject: subject(), type: type.value, schema: schema.value, references: linesOf(references).map(reference) } : null),
    needs: () => [["write", "subject", subject(), "register"]],
    command: () => commandOn("schema register", [subject() || "SUBJECT", "FILE"], flags()),
    done: () => goTo(`#/subject/${encodeURIComponent(subject())}`),
  });
}

/**
 * @param {string} subject
 * @param {string} present
 */
function setLevel(subject, present) {
  const level = select("level", [...LEVELS.map((name) => [name, name]), ["", "inherit the registry's"]], present);
  openAction({
    title: `Compatibility level of ${subject}`,
    verb: "Set level",
    route: "set-level",
    fields: [field("Level", level, LEVELS_EXPLAINED)],
    request: () => ({ subject, level: level.value || null }),
    command: () => commandOn("schema level", [subject], level.value ? ["--set", level.value] : ["--unset"]),
    done: () => goTo(location.hash),
  });
}

export function subjectListActions() {
  const blank = { subject: "", type: "AVRO", pretty: "", references: [] };
  return h("div", { class: "actions" }, actionButton("Register schema", [["write", "subject", ""]], () => registerSchema(blank)));
}

/** @param {Version & { level: string }} shown */
export function subjectActions(shown) {
  return h(
    "div",
    { class: "actions" },
    actionButton("New version", [["write", "subject", shown.subject, "register"]], () => registerSchema(shown)),
    actionButton("Set level", [["alter-configs", "subject", shown.subject, "set_level"]], () => setLevel(shown.subject, shown.level)),
  );
}
