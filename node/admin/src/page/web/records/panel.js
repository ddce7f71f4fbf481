/**
 * The panel beside the table, which displays the selected record and its actions.
 * @module
 */

import { h } from "../lib/dom.js";
import { copyButton } from "../ui/components.js";
import { icon } from "../ui/icon.js";
import { errorState, loadingState } from "../ui/states.js";
import { button, iconButton } from "./controls.js";
import { copyRecordButton, recordDetails } from "./details.js";
import { openEditDialog } from "./edit.js";
import { NO_FILTERS, codecOf, columnsOf, recordUrl, timeZoneOf } from "./query.js";
import { fetchRecord, recordId, storedBytes, toHex } from "./record.js";
import { writeButton } from "./send-dialog.js";

/** A name with these characters cannot be part of a field path. */
const PATH_SYNTAX = /^$|[=!<>~,"[\]]|&&/;
const OPERAND_LENGTH_MAX = 500;

export class RecordPanel {
  title = h("h2", { id: "record-title" });
  body = h("div", { class: "record-panel-body" });
  loading = new AbortController();
  /** The record and the display settings that `body` was loaded for. */
  contentKey = "";

  /** @param {import("./browser.js").RecordBrowser} browser */
  constructor(browser) {
    this.browser = browser;
    const heading = h(
      "div",
      { class: "record-panel-heading" },
      this.title,
      iconButton("arrow-up", "Previous record (k)", () => browser.selectNeighbor(-1)),
      iconButton("arrow-down", "Next record (j)", () => browser.selectNeighbor(1)),
      iconButton("x", "Close (Esc)", () => browser.closePanel()),
    );
    const props = { id: "record-panel", hidden: true, tabindex: -1, "aria-labelledby": this.title.id };
    this.element = h("section", props, heading, this.body);
  }

  /** Displays the query's record. An unchanged record keeps its expanded nodes and its scroll position. */
  update() {
    const { query } = this.browser;
    const contentKey = JSON.stringify([query.record, codecOf(query), query.tz]);
    if (contentKey === this.contentKey) return;
    this.contentKey = contentKey;
    this.loading.abort();
    this.element.hidden = !query.record;
    if (query.record) this.load();
    else this.body.replaceChildren();
  }

  async load() {
    const { query } = this.browser;
    const [partition, offset] = query.record.split(":");
    this.loading = new AbortController();
    const { signal } = this.loading;
    if (this.body.contains(document.activeElement)) this.element.focus();
    this.title.textContent = `Partition ${partition}, offset ${offset}`;
    this.body.replaceChildren(loadingState());
    try {
      const record = await fetchRecord({ topic: query.topic, partition, offset }, codecOf(query), signal);
      const details = recordDetails(record, timeZoneOf(query), (path, literal) => this.fieldActions(path, literal));
      this.body.replaceChildren(this.recordActions(record), details);
    } catch (error) {
      if (!signal.aborted) this.body.replaceChildren(errorState(error, () => this.load()));
    }
  }

  /** @param {import("./record.js").KafkaRecord} record */
  recordActions(record) {
    const { browser } = this;
    const codec = codecOf(browser.query);
    const findKey = () => {
      browser.closePanel();
      browser.changeQuery({ ...NO_FILTERS, live: "", key_hex: `0x${toHex(storedBytes(record, "key"))}` });
    };
    const edit = () => openEditDialog(record, codec, browser);
    return h(
      "div",
      { class: "actions" },
      writeButton(record.topic, { label: "Edit and resend", icon: "pencil", run: edit }),
      record.key !== null && button([icon("key-round"), "Same key"], findKey, { title: "Show all records with this key" }),
      copyButton("Copy link", () => new URL(recordUrl(browser.query, recordId(record)), location.href).href),
      copyRecordButton(record, codec),
    );
  }

  /**
   * @param {string[]} names
   * @param {string} literal
   */
  fieldActions(names, literal) {
    if (names.some((name) => PATH_SYNTAX.test(name))) return null;
    const { browser } = this;
    const path = names.join(".");
    const operand = toOperand(literal);
    const toggleColumn = () => {
      const columns = new Set(columnsOf(browser.query));
      if (!columns.delete(path)) columns.add(path);
      browser.changeDisplay({ columns: [...columns].join(",") });
    };
    const addCondition = () => {
      browser.closePanel();
      browser.changeQuery({ where: [browser.query.where, `${path}=${operand}`].filter(Boolean).join(" && ") });
    };
    return h(
      "span",
      { class: "json-actions" },
      operand && iconButton("funnel", `Filter by ${path}`, addCondition),
      iconButton("columns-3", `Toggle column ${path}`, toggleColumn),
    );
  }
}

/**
 * Converts a JSON scalar to the operand of a condition. Conditions have no escapes, so some strings have no operand.
 * @param {string} literal
 */
function toOperand(literal) {
  if (!literal.startsWith('"')) return literal;
  const text = JSON.parse(literal);
  const quote = ['"', "'"].find((mark) => !text.includes(mark));
  return quote && text.length <= OPERAND_LENGTH_MAX && !/[\r\n]/.test(text) ? `${quote}${text}${quote}` : null;
}
