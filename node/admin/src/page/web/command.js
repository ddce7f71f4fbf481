/**
 * The command that shows in a terminal what a view shows.
 * @module
 */

import { h, visible } from "./dom.js";
import { ask } from "./live.js";

/** The node behind the page, and who looks at it. */
export const about = {
  id: -1,
  version: "",
  bootstrap: /** @type {string | null} */ (null),
  schema_registry: /** @type {string | null} */ (null),
  /** `null` where no ACLs apply: on an open cluster, and with the admin password. */
  user: /** @type {string | null} */ (null),
  may_write: false,
  may_log_in: false,
  may_log_out: false,
  may: { create_topic: false, see_cluster: false },
};

/** Asks the node who it is. */
export async function introduce() {
  Object.assign(about, await ask("about"));
}

/**
 * A word as a shell takes it, whatever is in it.
 * @param {string} word
 */
export function quoted(word) {
  if (/^[\w@%+=:,./-]+$/.test(word)) return word;
  if (visible(word) === word && !/[\n\t]/.test(word)) return `'${word.replaceAll("'", "'\\''")}'`;
  const escaped = [...new TextEncoder().encode(word)].map((byte) =>
    byte >= 0x20 && byte < 0x7f && byte !== 0x27 && byte !== 0x5c
      ? String.fromCharCode(byte)
      : `\\x${byte.toString(16).padStart(2, "0")}`,
  );
  return `$'${escaped.join("")}'`;
}

/**
 * @param {string[]} words behind `highwater`
 */
export function command(...words) {
  return shellLine(commandText(words));
}

/**
 * A command as it is typed, with the flags that lead it to this cluster.
 * @param {string[]} words behind `highwater`
 */
export function commandText(words) {
  // Also the default address: HIGHWATER_BOOTSTRAP may name another cluster.
  const where = about.bootstrap ? ["--bootstrap", about.bootstrap] : [];
  if (about.may_log_in) where.push("--command-config", "CLIENT.properties");
  const encodes = words[0] === "produce" && words.some((word) => /^--(key-)?schema=/.test(word));
  const usesSchemas = encodes || ["consume", "schema"].includes(words[0]) || (words[0] === "dlq" && words[1] === "show");
  const registry = usesSchemas && about.schema_registry ? ["--schema-registry", about.schema_registry] : [];
  const flagsEnd = words.includes("--") ? words.indexOf("--") : words.length;
  return ["highwater", ...words.slice(0, flagsEnd), ...where, ...registry, ...words.slice(flagsEnd)].map(quoted).join(" ");
}

/** @param {string} text one command, or a pipeline */
export function shellLine(text) {
  return h(
    "p",
    { class: "command" },
    h("span", { class: "quiet" }, "In a terminal: "),
    // A line must not break inside of a flag.
    h("code", null, text.split(/(?<= )(--[a-z-]{1,30})/).map((part, at) => (at % 2 === 1 ? h("span", null, part) : part))),
    h("button", { type: "button", onclick: (/** @type {MouseEvent} */ event) => copy(event, text) }, "Copy"),
  );
}

/**
 * The same with names that users have chosen, which may look like flags.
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

/**
 * @param {MouseEvent} event
 * @param {string} text
 */
async function copy(event, text) {
  const button = /** @type {HTMLButtonElement} */ (event.currentTarget);
  const code = /** @type {HTMLElement} */ (button.previousElementSibling);
  try {
    await navigator.clipboard.writeText(text);
    button.textContent = "Copied";
    window.setTimeout(() => (button.textContent = "Copy"), 1500);
  } catch {
    // Browsers give the clipboard to secure pages only: the text is selected instead.
    window.getSelection()?.selectAllChildren(code);
    button.textContent = "Press Ctrl-C";
  }
}
