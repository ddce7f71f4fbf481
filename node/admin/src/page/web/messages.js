/**
 * Records of a topic: from a time or an offset on, or as they come. Whatever is in them is shown as text.
 * @module
 */

import { about, command } from "./command.js";
import { h, show } from "./dom.js";
import { counted, number } from "./format.js";
import { ask, follow } from "./live.js";
import { entry } from "./record.js";

/** So many records stay on the page while it shows new ones. */
const SHOWN_MAX = 500;
/**
 * @param {string} label
 * @param {HTMLElement} input
 */
function field(label, input) {
  return h("label", null, h("span", null, label), input);
}

/** @type {import("./main.js").Open} */
export function openMessages(main, _, params) {
  let stop = () => {};
  const input = (/** @type {string} */ name, /** @type {import("./dom.js").Props} */ props) => h("input", { name, value: params.get(name), autocomplete: "off", spellcheck: "false", ...props });
  const topic = input("topic", { required: true, list: "topics", placeholder: "orders" });
  const partition = input("partition", { type: "number", min: 0, placeholder: "all" });
  const from = input("from", { list: "froms", placeholder: "newest", title: "An offset, a time such as 2026-11-22T19:30, '1h ago', earliest, or -N for the last N" });
  const key = input("key", { placeholder: "any" });
  const header = input("header", { placeholder: "any" });
  const contains = input("text", { placeholder: "any" });
  const records = h("div", { id: "records" });
  const status = h("p", { class: "quiet", role: "status" });
  const where = h("div");
  const live = h("button", { type: "button", onclick: () => (live.ariaPressed === "true" ? pause() : tail()) }, "Live");

  const asked = () => ({ topic: topic.value.trim(), partition: partition.value, from: from.value, key: key.value, header: header.value, text: contains.value });
  const pause = () => {
    stop();
    stop = () => {};
    live.ariaPressed = "false";
  };
  const begin = () => {
    pause();
    const query = new URLSearchParams(Object.entries(asked()).filter(([, value]) => value !== ""));
    history.replaceState(null, "", `#/messages?${query}`);
    const place = from.value ? ["--from", from.value] : ["--tail", "50"];
    show(where, command("consume", asked().topic, ...place, ...(partition.value ? ["--partition", partition.value] : []), "--format", "%D %p@%o %k=%v\\n"));
  };
  const tell = (/** @type {unknown} */ error) => show(status, h("span", { class: "problem" }, error instanceof Error ? error.message : String(error)));

  const find = async (/** @type {string | undefined} */ at) => {
    begin();
    if (!topic.value.trim()) return;
    status.textContent = "Reading…";
    try {
      const found = await ask("records", { ...asked(), at, count: 100 });
      records.replaceChildren(...found.records.reverse().map(entry));
      const next = found.next;
      const isFiltered = key.value || header.value || contains.value;
      show(
        status,
        counted(found.records.length, "record"),
        isFiltered && ` of ${number(found.read)} read`,
        next && " · ",
        next && h("button", { type: "button", onclick: () => find(next) }, "Read on"),
        found.notes.map((/** @type {string} */ note) => ` · ${note}`),
      );
    } catch (error) {
      tell(error);
    }
  };
  const tail = () => {
    begin();
    if (!topic.value.trim()) return;
    live.ariaPressed = "true";
    status.textContent = "Waiting for new records…";
    let count = 0;
    stop = follow(
      "records",
      { ...asked(), from: "latest" },
      (look) => {
        count += look.records.length + look.skipped;
        records.prepend(...look.records.reverse().map(entry));
        while (records.childElementCount > SHOWN_MAX) records.lastElementChild?.remove();
        status.textContent = `${number(count)} new records${look.skipped > 0 ? "; too many to show all" : ""}`;
      },
      tell,
    );
  };
  const suggest = async () => {
    const { topics } = await ask("topics", { find: topic.value, count: 20 });
    show(names, topics.map((/** @type {{ name: string }} */ known) => h("option", { value: known.name })));
  };
  const names = h("datalist", { id: "topics" });
  topic.addEventListener("input", () => suggest().catch(() => {}));
  const submit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    find(undefined);
  };
  main.append(
    h("h1", null, "Messages"),
    h(
      "form",
      { class: "tools", onsubmit: submit },
      field("Topic", topic),
      field("Partition", partition),
      field("From", from),
      field("Key has", key),
      field("Header has", header),
      field("Text", contains),
      h("button", { type: "submit" }, "Show"),
      live,
      names,
      h("datalist", { id: "froms" }, ["earliest", "1h ago", "10min ago", "-10"].map((value) => h("option", { value }))),
    ),
    status,
    records,
    where,
  );
  if (about.may_write) main.append(sender(topic, tell));
  suggest().catch(() => {});
  find(undefined);
  return () => stop();
}

/**
 * Sends a record, where the node lets the page do so.
 * @param {HTMLInputElement} topic
 * @param {(error: unknown) => void} tell
 */
function sender(topic, tell) {
  const key = h("input", { "aria-label": "Key", placeholder: "no key" });
  const value = h("textarea", { "aria-label": "Value", rows: 3 });
  const sent = h("span", { class: "quiet", role: "status" });
  const send = async (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const record = { topic: topic.value.trim(), key: key.value || null, value: value.value };
    try {
      const at = await ask("records", {}, { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(record) });
      sent.textContent = `sent to ${at.partition}@${at.offset}`;
    } catch (error) {
      tell(error);
    }
  };
  return h("form", { id: "send", class: "tools", onsubmit: send }, h("h2", null, "Send a record"), field("Key", key), field("Value", value), h("button", { type: "submit" }, "Send"), sent);
}
