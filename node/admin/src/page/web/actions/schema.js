/**
 * Registers schemas, and sets a subject's compatibility level.
 * @module
 */

import { h } from "../lib/dom.js";
import { navigate, subjectUrl } from "../lib/links.js";
import { actionButton, openAction } from "../ui/action.js";
import { commandOn } from "../ui/command.js";
import { field, input, nonEmptyLines, select } from "../ui/form.js";

/** @typedef {{ name: string, subject: string, version: number }} Reference */
/** @typedef {{ subject: string, type: string, pretty: string, references: Reference[] }} Version */

const TYPES = [["AVRO", "Avro"], ["PROTOBUF", "Protobuf"], ["JSON", "JSON Schema"]];
const LEVELS = ["BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE", "NONE"];
const LEVEL_HINT =
  "BACKWARD: a new schema must read old records. FORWARD: the old schema must read new records. FULL: both. " +
  "TRANSITIVE compares with all versions, not only the latest. NONE checks nothing.";

/**
 * @param {string} line
 * @returns {Reference}
 */
function parseReference(line) {
  const parts = /^([^=]+)=(.+):(\d+)$/.exec(line);
  if (!parts) throw new Error(`${line}: expected NAME=SUBJECT:VERSION`);
  return { name: parts[1], subject: parts[2], version: Number(parts[3]) };
}

/** @param {Version} initial the form's initial content */
function registerSchema(initial) {
  const isNew = initial.subject === "";
  const name = input("subject");
  const type = select("type", TYPES, initial.type);
  const schema = h("textarea", { name: "schema", rows: 10, spellcheck: "false", autofocus: !isNew });
  schema.value = initial.pretty;
  schema.setSelectionRange(0, 0);
  const references = h("textarea", { name: "references", rows: 2, spellcheck: "false" });
  references.value = initial.references.map(({ name, subject, version }) => `${name}=${subject}:${version}`).join("\n");
  const subject = () => (isNew ? name.value.trim() : initial.subject);
  const isComplete = () => subject() !== "" && schema.value.trim() !== "";
  const referenceField = field("One NAME=SUBJECT:VERSION per line", references);
  const request = () => ({
    subject: subject(),
    type: type.value,
    schema: schema.value,
    references: nonEmptyLines(references).map(parseReference),
  });
  const referenceFlags = () => nonEmptyLines(references).flatMap((line) => ["--reference", line]);
  const flags = () => ["--type", type.value.toLowerCase(), ...referenceFlags()];
  openAction({
    title: isNew ? "Register a schema" : `New version of ${initial.subject}`,
    submitLabel: "Register",
    route: "register-schema",
    fields: [
      h("div", { class: "field-row" }, isNew && field("Subject", name, "For example orders-value"), field("Type", type)),
      field("Schema", schema),
      h("details", { open: initial.references.length > 0 }, h("summary", null, "References"), referenceField),
    ],
    request: () => (isComplete() ? request() : null),
    permissions: () => registerPermissions(subject()),
    forceLabel: "Register even a compatible change that can corrupt data",
    command: (force) => commandOn("schema register", [subject() || "SUBJECT", "FILE"], [...flags(), ...force]),
    onSuccess: () => navigate(subjectUrl(subject())),
  });
}

/**
 * @param {string} subject
 * @param {string} current
 */
function setLevel(subject, current) {
  const level = select("level", [...LEVELS.map((name) => [name, name]), ["", "Registry default"]], current);
  openAction({
    title: `Compatibility level of ${subject}`,
    submitLabel: "Set compatibility",
    route: "set-level",
    fields: [field("Level", level, LEVEL_HINT)],
    request: () => ({ subject, level: level.value || null }),
    command: () => commandOn("schema level", [subject], level.value ? ["--set", level.value] : ["--unset"]),
    onSuccess: () => navigate(location.hash),
  });
}

/**
 * @param {string} name
 * @returns {import("../lib/permissions.js").Permission[]}
 */
function registerPermissions(name) {
  return [{ operation: "write", resource: "subject", name, key: "register" }];
}

export function registerSchemaButton() {
  return actionButton({
    label: "Register schema",
    variant: "primary",
    icon: "plus",
    permissions: registerPermissions(""),
    run: () => registerSchema({ subject: "", type: "AVRO", pretty: "", references: [] }),
  });
}

/** @param {Version & { level: string }} version */
export function subjectActions(version) {
  return [
    actionButton({
      label: "Set compatibility",
      permissions: [{ operation: "alter-configs", resource: "subject", name: version.subject, key: "set_level" }],
      run: () => setLevel(version.subject, version.level),
    }),
    actionButton({
      label: "New version",
      variant: "primary",
      icon: "plus",
      permissions: registerPermissions(version.subject),
      run: () => registerSchema(version),
    }),
  ];
}
