/**
 * Records of a topic: from a time or an offset on, those that a search finds, or as they come. Whatever is in them is shown as text.
 * @module
 */

import { actionButton, input } from "./action.js";
import { commandOn } from "./command.js";
import { h, show } from "./dom.js";
import { TIME_HINT, counted, number, zoned } from "./format.js";
import { ask, follow } from "./live.js";
import { entry } from "./record.js";
import { PAGE_RECORDS, exporter, failure, isFiltered, search } from "./search.js";
import { openSend } from "./send.js";

/** @typedef {import("./search.js").Asked} Asked */

/** So many records stay on the page while it shows new ones. */
const SHOWN_MAX = 500;

/**
 * The form: each field with its flag of `highwater consume`.
 * @type {{ name: keyof Asked, label: string, flag?: string, keepsSpaces?: boolean, props: import("./dom.js").Props }[]}
 */
const FIELDS = [
  { name: "topic", label: "Topic", props: { required: true, list: "topics", placeholder: "orders" } },
  { name: "partition", label: "Partition", flag: "--partition", props: { type: "number", min: 0, placeholder: "all" } },
  { name: "from", label: "From", flag: "--from", props: { list: "froms", title: `An offset, earliest, -N for the last N, or a time. ${TIME_HINT}` } },
  { name: "until", label: "Until", flag: "--until", props: { placeholder: "now", title: `The first offset or time that is left out. ${TIME_HINT}` } },
  { name: "key", label: "Key has", flag: "--key-contains", keepsSpaces: true, props: { placeholder: "any" } },
  { name: "header", label: "Header has", flag: "--header-contains", keepsSpaces: true, props: { placeholder: "any" } },
  { name: "text", label: "Text", flag: "--contains", keepsSpaces: true, props: { placeholder: "any" } },
  { name: "where", label: "Field of the value", flag: "--where", props: { placeholder: "customer.city=Paris", title: "A field, one of = != < <= > >= ~ (contains), and a value. && joins several." } },
];

/**
 * @param {Asked} asked
 * @param {string[]} more flags
 */
function consumeCommand(asked, more) {
  const flags = FIELDS.flatMap(({ name, flag }) => (flag && asked[name] ? [flag, asked[name]] : []));
  const isTime = (/** @type {string} */ position) => /\d|^now$/.test(position) && !/^[+-]?[\d,_]+$/.test(position);
  const countsFromEnd = more.includes("--tail") || /^-[\d,_]+$/.test(asked.from);
  if ([asked.from, asked.until].some(isTime) && !countsFromEnd) flags.push("--by-timestamp");
  return commandOn("consume", [asked.topic], [...flags, ...more, "--format", "%D %p@%o %k=%v\\n"]);
}

class Messages {
  /** Ends whatever fills the list. */
  reading = new AbortController();
  list = h("div", { id: "records" });
  status = h("p", { class: "quiet", role: "status" });
  exports = h("div");
  command = h("div");
  sender = h("div");
  topics = h("datalist", { id: "topics" });
  submit = h("button", { type: "submit", class: "primary" });
  live = h("button", { type: "button", onclick: () => (this.isLive() ? this.pause() : this.tail()) }, "Live");

  /** @param {URLSearchParams} params */
  constructor(params) {
    this.inputs = Object.fromEntries(FIELDS.map(({ name, props }) => [name, input(name, { ...props, value: params.get(name) })]));
    this.inputs.topic.addEventListener("input", () => this.suggest());
    this.list.addEventListener("sent", () => this.showSent());
  }

  /** @param {HTMLElement} main */
  mount(main) {
    const onsubmit = (/** @type {SubmitEvent} */ event) => {
      event.preventDefault();
      this.find();
    };
    const fields = FIELDS.map(({ name, label }) => h("label", null, h("span", null, label), this.inputs[name]));
    const froms = h("datalist", { id: "froms" }, ["earliest", "1h ago", "10min ago", "-10"].map((value) => h("option", { value })));
    main.append(
      h("div", { class: "tools messages" }, h("h1", null, "Messages"), this.sender),
      h("form", { id: "asked", class: "tools", onsubmit, oninput: () => this.label() }, fields, h("div", { class: "actions" }, this.submit, this.live), this.topics, froms),
      h("div", { class: "found" }, this.status, this.exports),
      this.list,
      this.command,
    );
    this.label();
    this.suggest();
    this.find();
  }

  asked() {
    const typed = FIELDS.map(({ name, keepsSpaces }) => [name, keepsSpaces ? this.inputs[name].value : this.inputs[name].value.trim()]);
    const asked = /** @type {Asked} */ (Object.fromEntries(typed));
    return { ...asked, from: zoned(asked.from), until: zoned(asked.until) };
  }

  /** @returns {boolean} */
  isLive() {
    return this.live.ariaPressed === "true";
  }

  /** A filter turns the look at the newest records into a search of all. */
  label() {
    const isSearch = isFiltered(this.asked());
    this.submit.textContent = isSearch ? "Search" : "Show";
    this.inputs.from.placeholder = isSearch ? "earliest" : "newest";
  }

  async suggest() {
    const { topics } = await ask("topics", { find: this.inputs.topic.value, count: 20 }).catch(() => ({ topics: [] }));
    show(this.topics, topics.map((/** @type {{ name: string }} */ known) => h("option", { value: known.name })));
  }

  pause() {
    this.reading.abort();
    this.live.ariaPressed = "false";
  }

  /** @param {Asked} asked */
  begin(asked) {
    this.pause();
    this.reading = new AbortController();
    history.replaceState(null, "", `#/messages?${new URLSearchParams(Object.entries(asked).filter(([, value]) => value !== ""))}`);
    this.sender.replaceChildren(actionButton("Send a record", [["write", "topic", asked.topic]], () => openSend(asked.topic)));
    return this.reading.signal;
  }

  /** A search or an export may have taken long, so only an idle look at the newest records is repeated unasked. */
  showSent() {
    const asked = this.asked();
    const isExporting = this.exports.querySelector(":disabled") !== null;
    if (!isFiltered(asked) && !asked.from && !this.isLive() && !isExporting) this.find();
  }

  find() {
    const asked = this.asked();
    if (!asked.topic) return;
    const signal = this.begin(asked);
    this.exports.replaceChildren(exporter(asked, signal));
    show(this.command, consumeCommand(asked, asked.from || isFiltered(asked) ? [] : ["--tail", `${PAGE_RECORDS}`]));
    if (isFiltered(asked)) search(asked, this, signal);
    else this.page(asked, {}, signal);
  }

  /**
   * @param {Asked} asked
   * @param {{ at?: string, before?: string }} cursor where the last page has ended
   * @param {AbortSignal} signal
   */
  async page(asked, cursor, signal) {
    show(this.status, "Reading…");
    try {
      const { records, next, previous, notes } = await ask("records", { ...asked, ...cursor, count: PAGE_RECORDS }, { signal });
      this.list.replaceChildren(...records.reverse().map(entry));
      show(
        this.status,
        previous && !cursor.before && "The newest ",
        counted(records.length, "record"),
        next && [" · ", h("button", { type: "button", onclick: () => this.page(asked, { at: next }, signal) }, "Read on")],
        previous && [" · ", h("button", { type: "button", onclick: () => this.page(asked, { before: previous }, signal) }, "Older")],
        notes.map((/** @type {string} */ note) => ` · ${note}`),
      );
    } catch (error) {
      if (signal.aborted) return;
      this.list.replaceChildren();
      show(this.status, failure(error));
    }
  }

  tail() {
    const asked = { ...this.asked(), from: "", until: "" };
    if (!asked.topic) return;
    const signal = this.begin(asked);
    this.live.ariaPressed = "true";
    this.exports.replaceChildren();
    show(this.command, consumeCommand(asked, ["--follow"]));
    show(this.status, "Waiting for new records…");
    let count = 0;
    let notes = "";
    const onLook = (/** @type {any} */ look) => {
      if (look.notes.length > 0) notes = ` · ${look.notes.join(" · ")}`;
      count += look.records.length + look.skipped;
      this.list.prepend(...look.records.reverse().map(entry));
      while (this.list.childElementCount > SHOWN_MAX) this.list.lastElementChild?.remove();
      show(this.status, `${number(count)} new records${look.skipped > 0 ? "; too many to show all" : ""}`, notes);
    };
    signal.addEventListener("abort", follow("records", { ...asked, from: "latest" }, onLook, (why) => show(this.status, failure(why))));
  }
}

/** @type {import("./main.js").Open} */
export function openMessages(main, _, params) {
  const view = new Messages(params);
  view.mount(main);
  return () => view.pause();
}
