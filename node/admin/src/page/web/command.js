/**
 * The command that shows in a terminal what a view shows.
 * @module
 */

import { h, visible } from "./dom.js";
import { ask } from "./live.js";

/** Where commands look if nobody says where. */
const USUAL = "127.0.0.1:9092";

/** @type {{ id: number, version: string, may_write: boolean, bootstrap: string | null, schema_registry: string | null }} */
export const about = { id: -1, version: "", may_write: false, bootstrap: null, schema_registry: null };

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
  const where = about.bootstrap && about.bootstrap !== USUAL ? ["--bootstrap", about.bootstrap] : [];
  const usesSchemas = ["consume", "schema"].includes(words[0]) || (words[0] === "dlq" && words[1] === "show");
  const registry = usesSchemas && about.schema_registry ? ["--schema-registry", about.schema_registry] : [];
  const text = ["highwater", ...words, ...where, ...registry].map(quoted).join(" ");
  return h(
    "p",
    { class: "command" },
    h("span", { class: "quiet" }, "In a terminal: "),
    h("code", null, text),
    h("button", { type: "button", onclick: (/** @type {MouseEvent} */ event) => copy(event, text) }, "Copy"),
  );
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
