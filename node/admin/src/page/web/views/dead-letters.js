/**
 * A dead-letter queue: which records failed and why, and the selection of records to redrive.
 * @module
 */

import { redriveActions, redriveCommand } from "../actions/redrive.js";
import { subscribe } from "../lib/api.js";
import { h, render } from "../lib/dom.js";
import { formatCount, formatNumber, formatTime } from "../lib/format.js";
import { groupUrl, topicUrl } from "../lib/links.js";
import { openRecordDialog } from "../records/details.js";
import { keyPreview, valuePreview } from "../records/preview.js";
import { commandOn } from "../ui/command.js";
import { badge, callout, pageHeader } from "../ui/components.js";
import { controlOf, searchBox, select } from "../ui/form.js";
import { emptyState, errorState, loadingState } from "../ui/states.js";
import { dataTable } from "../ui/table.js";

const LETTERS_MAX = 100;
const ORDERS = [["", "Newest first"], ["earliest", "Oldest first"]];

/** @type {import("../ui/table.js").Column[]} */
const COLUMNS = [
  { title: "Failed at", optional: true, cell: (letter) => formatTime(letter.given_up_ms) },
  { title: "Source", kind: "text", optional: true, cell: sourceCell },
  { title: "Key and value", class: "letter-preview", cell: ({ record }) => [keyPreview(record), valuePreview(record)] },
  { title: "Cause", kind: "text", class: "letter-cause", cell: causeCell },
  { title: "Status", cell: (letter) => (letter.is_sent_back ? badge("Redriven", "success") : badge("Failed", "danger")) },
];

/** @type {import("../shell/routes.js").OpenView} */
export function openDeadLetters(container, topic, params) {
  const view = new DeadLetterView(container, { topic, group: params.get("group") ?? "" });
  view.load({});
  return () => view.unsubscribe();
}

class DeadLetterView {
  /** @type {{ letters: any[], notes: string[], next?: string, previous?: string } | null} */
  response = null;
  /** @type {unknown} */
  error = null;
  /** @type {{ from?: string, text?: string, at?: string, before?: string }} */
  query = {};
  /**
   * The selected records, as `PARTITION:OFFSET`.
   * @type {Set<string>}
   */
  selected = new Set();
  content = h("div", { class: "stack" });
  unsubscribe = () => {};

  /**
   * @param {HTMLElement} container
   * @param {import("../actions/redrive.js").Queue} queue
   */
  constructor(container, queue) {
    this.queue = queue;
    const { topic, group } = queue;
    const outcome = h("div", { id: "outcome", class: "stack", role: "status" });
    const actions = redriveActions(queue, () => [...this.selected], outcome);
    const parent = group ? { label: group, href: groupUrl(group) } : { label: topic, href: topicUrl(topic) };
    container.append(pageHeader({ title: `Dead letters in ${topic}`, parent, actions }), outcome, this.content);
  }

  /** @param {DeadLetterView["query"]} change */
  load(change) {
    this.query = { ...this.query, at: undefined, before: undefined, ...change };
    const onUpdate = (/** @type {any} */ response) => {
      if (response.topic_id !== this.queue.topicId) this.selected.clear();
      this.queue.topicId = response.topic_id;
      // The node sorts each page newest first, in either direction.
      if (this.query.from === "earliest") response.letters.reverse();
      this.response = response;
      this.error = null;
      this.setSelection(this.selectable().filter((position) => this.selected.has(position)));
    };
    const { topic, group } = this.queue;
    this.unsubscribe();
    this.unsubscribe = subscribe("letters", { topic, group, ...this.query, count: LETTERS_MAX }, onUpdate, (error) => {
      this.error = error;
      this.refresh();
    });
    this.refresh();
  }

  selectable() {
    return this.response?.letters.filter((letter) => !letter.is_sent_back).map(positionOf) ?? [];
  }

  /** @param {string[]} positions */
  setSelection(positions) {
    this.selected = new Set(positions);
    this.refresh();
  }

  refresh() {
    const { topic, group } = this.queue;
    const table = dataTable({
      id: "dead-letters",
      label: "Dead letters",
      columns: [this.selectionColumn(), ...COLUMNS],
      rows: this.response?.letters ?? [],
      rowKey: positionOf,
      onRowClick: (letter) => openRecordDialog({ ...letter.record, topic_id: this.queue.topicId }),
      pageSize: Infinity,
      toolbar: this.toolbar(),
      footer: this.footer(),
      placeholder: this.error ? errorState(this.error) : !this.response && loadingState(),
      empty: emptyState(this.query.text ? "No matches" : "No dead letters"),
    });
    render(
      this.content,
      this.response?.notes.map((note) => callout("info", note)),
      table,
      commandOn("dlq show", [topic], group ? ["--group", group] : []),
      redriveCommand(this.queue, [...this.selected]),
    );
  }

  toolbar() {
    const search = (/** @type {Event} */ event) => this.load({ text: controlOf(event).value });
    const reorder = (/** @type {Event} */ event) => this.load({ from: controlOf(event).value });
    return [
      searchBox("Search text, then press Enter", { onchange: search }),
      select("from", ORDERS, this.query.from, { "aria-label": "Order", onchange: reorder }),
      h("span", { class: "muted toolbar-end", role: "status" }, `${formatNumber(this.selected.size)} selected`),
    ];
  }

  footer() {
    if (!this.response) return null;
    const { letters, next, previous } = this.response;
    const nextPage = (next && { at: next }) || (previous && { before: previous });
    const pager = h(
      "div",
      { class: "pager" },
      (this.query.at || this.query.before) && h("button", { class: "small", onclick: () => this.load({}) }, "First page"),
      nextPage && h("button", { class: "small", onclick: () => this.load(nextPage) }, "Next page"),
    );
    return [`${formatCount(letters.length, "dead letter")}, ${letters.length - this.selectable().length} redriven`, pager];
  }

  /** @returns {import("../ui/table.js").Column} */
  selectionColumn() {
    const header = () => {
      const all = this.selectable();
      const checked = all.length > 0 && this.selected.size === all.length;
      const props = { checked, disabled: all.length === 0, onchange: () => this.setSelection(checked ? [] : all) };
      const box = h("input", { type: "checkbox", "aria-label": "Select all on this page", ...props });
      box.indeterminate = !checked && this.selected.size > 0;
      return box;
    };
    const cell = (/** @type {any} */ letter) => {
      const position = positionOf(letter);
      const onchange = () => {
        if (!this.selected.delete(position)) this.selected.add(position);
        this.refresh();
      };
      const props = { checked: this.selected.has(position), disabled: letter.is_sent_back, onchange };
      return h("input", { type: "checkbox", "aria-label": `Select dead letter ${position}`, ...props });
    };
    return { title: "Select", class: "cell-fit", header, cell };
  }
}

/** @param {any} letter */
function positionOf({ record }) {
  return `${record.partition}:${record.offset}`;
}

/** @param {any} letter */
function sourceCell({ from_topic: topic, from_partition: partition, from_offset: offset }) {
  const link = h("a", { href: topicUrl(topic, { partition, from: offset }) }, topic);
  return [h("div", null, link), h("small", null, `Partition ${partition}, offset ${formatNumber(offset)}`)];
}

/** @param {any} letter */
function causeCell(letter) {
  const facts = [
    `Group ${letter.group}`,
    formatCount(letter.deliveries, "attempt"),
    letter.redrives > 0 && formatCount(letter.redrives, "earlier redrive"),
    letter.exit_code !== null && `exit code ${letter.exit_code}`,
  ];
  return [
    h("p", null, letter.message),
    letter.reason && h("pre", { class: "mono" }, letter.reason),
    h("small", null, facts.filter(Boolean).join(" · ")),
  ];
}
