/**
 * What can be done with one record: copy it, or send it again.
 * @module
 */

import { actionButton } from "./action.js";
import { h } from "./dom.js";
import { request } from "./live.js";
import { problem } from "./parts.js";
import { openSendAgain } from "./send.js";

/** How long a button says that it has copied. */
const COPIED_MS = 1500;

/**
 * The record as `consume --json` prints it.
 * @param {any} record
 */
async function printed({ topic, partition, offset }) {
  const answer = await request("search", { topic, partition, from: offset, until: `${BigInt(offset) + 1n}`, export: "jsonl", uncommitted: true });
  const line = await answer.text();
  if (!line.endsWith("\n")) throw new Error(`${topic}-${partition} has no record at offset ${offset} any more.`);
  return line;
}

/**
 * @param {string} label
 * @param {() => string | Promise<string>} content
 * @param {HTMLElement} below where it says what went wrong
 */
function copyButton(label, content, below) {
  const copy = async () => {
    const text = await content();
    try {
      await navigator.clipboard.writeText(text);
      below.replaceChildren();
      button.textContent = "Copied";
    } catch {
      // Browsers give the clipboard to secure pages only: the text is selected instead.
      const area = h("textarea", { class: "copied", readonly: true, "aria-label": label });
      area.value = text;
      below.replaceChildren(area);
      area.select();
      button.textContent = "Press Ctrl-C";
    }
    window.setTimeout(() => (button.textContent = label), COPIED_MS);
  };
  const button = h("button", { type: "button", onclick: () => copy().catch((error) => below.replaceChildren(problem(error))) }, label);
  return button;
}

/**
 * @param {any} record with all of its key and value
 * @param {{ sendsAgain: boolean }} options
 */
export function recordActions(record, { sendsAgain }) {
  const below = h("div");
  const parts = ["key", "value"].map((part) => {
    const shown = record[`${part}_json`] ?? record[part] ?? record[`${part}_base64`];
    return shown !== undefined && copyButton(`Copy ${part}`, () => shown, below);
  });
  const again = sendsAgain && actionButton("Send again", [["write", "topic", record.topic]], () => openSendAgain(record));
  return [h("p", { class: "actions" }, parts, copyButton("Copy record", () => printed(record), below), again), below];
}
