/**
 * Displays the command line that is equivalent to a view or an action.
 * @module
 */

import { escapeInvisible, h } from "../lib/dom.js";
import { session } from "../lib/session.js";
import { copyButton } from "./components.js";
import { icon } from "./icon.js";

/**
 * Quotes any string as one shell argument.
 * @param {string} word
 */
export function shellQuote(word) {
  if (/^[\w@%+=:,./-]+$/.test(word)) return word;
  if (escapeInvisible(word) === word && !/[\n\t]/.test(word)) return `'${word.replaceAll("'", "'\\''")}'`;
  const escaped = [...new TextEncoder().encode(word)].map((byte) =>
    byte >= 0x20 && byte < 0x7f && byte !== 0x27 && byte !== 0x5c
      ? String.fromCharCode(byte)
      : `\\x${byte.toString(16).padStart(2, "0")}`,
  );
  return `$'${escaped.join("")}'`;
}

/**
 * @param {string[]} words the arguments of `highwater`
 */
export function command(...words) {
  return commandBlock(commandText(words));
}

/**
 * Builds a command line, including the flags that connect it to this cluster.
 * @param {string[]} words the arguments of `highwater`
 */
export function commandText(words) {
  // Include even the default address, because HIGHWATER_BOOTSTRAP may name another cluster.
  const connection = session.bootstrap ? ["--bootstrap", session.bootstrap] : [];
  if (session.may_log_in) connection.push("--command-config", "CLIENT.properties");
  const encodes = words[0] === "produce" && words.some((word) => /^--(key-)?schema=/.test(word));
  const usesSchemas = encodes || ["consume", "schema"].includes(words[0]) || (words[0] === "dlq" && words[1] === "show");
  const registry = usesSchemas && session.schema_registry ? ["--schema-registry", session.schema_registry] : [];
  const flagsEnd = words.includes("--") ? words.indexOf("--") : words.length;
  const line = ["highwater", ...words.slice(0, flagsEnd), ...connection, ...registry, ...words.slice(flagsEnd)];
  return line.map(shellQuote).join(" ");
}

/** @param {string} text one command, or a pipeline */
export function commandBlock(text) {
  // Each flag gets an element that prevents line breaks at its hyphens.
  const parts = text.split(/(?<= )(--[a-z-]{1,30})/).map((part, index) => (index % 2 === 1 ? h("span", null, part) : part));
  return h(
    "div",
    { class: "command", "data-key": "command", role: "group", "aria-label": "Equivalent command" },
    icon("terminal"),
    h("code", null, parts),
    copyButton("Copy", () => text),
  );
}

/**
 * Like {@link command}, for resource names that may start with a hyphen.
 * @param {string} subcommand such as `topic delete`
 * @param {string[]} names
 * @param {string[]} [flags]
 */
export function commandOn(subcommand, names, flags = []) {
  return command(...wordsOn(subcommand, names, flags));
}

/**
 * @param {string} subcommand
 * @param {string[]} names
 * @param {string[]} flags
 */
export function wordsOn(subcommand, names, flags) {
  const rest = names.some((name) => name.startsWith("-")) ? [...flags, "--", ...names] : [...names, ...flags];
  return [...subcommand.split(" "), ...rest];
}
