/**
 * The record browser on a topic's view. It owns the query, mirrors it in the URL, and connects the toolbar, the table
 * and the panel.
 * @module
 */

import { h, render } from "../lib/dom.js";
import { selectTimeZone } from "../lib/time-zone.js";
import { callout, prose } from "../ui/components.js";
import { RecordPanel } from "./panel.js";
import { savePreferences } from "./preferences.js";
import { FIRST_PAGE, consumeCommand, isFirstPage, isSearch, parseQuery, queryUrl } from "./query.js";
import { recordId } from "./record.js";
import { detectKeyFormat, runQuery } from "./results.js";
import { pager, recordTable, summary } from "./table.js";
import { Toolbar } from "./toolbar.js";

/** @typedef {import("./query.js").Query} Query */

/** @type {import("./results.js").Results} */
const LOADING = { state: "loading", records: [], notes: [] };

/**
 * @param {HTMLElement} container
 * @param {string} topic
 * @param {URLSearchParams} params
 * @returns {() => void} cancels all requests
 */
export function openRecordBrowser(container, topic, params) {
  const browser = new RecordBrowser(parseQuery(topic, params));
  container.append(browser.element);
  browser.load();
  return () => browser.close();
}

export class RecordBrowser {
  /** The URL fragment that represents the query. */
  hash = location.hash;
  results = LOADING;
  running = new AbortController();
  summary = h("div", { id: "record-summary", role: "status" });
  notes = h("div", { id: "record-notes", class: "stack", role: "status" });
  table = h("div", { id: "records" });
  topPager = h("div", { class: "actions record-pager" });
  bottomPager = h("div", { class: "actions record-pager" });
  command = h("div");

  /** @param {Query} query */
  constructor(query) {
    this.query = query;
    selectTimeZone(query.tz);
    /** @type {Toolbar} */
    this.toolbar = new Toolbar(this);
    /** @type {RecordPanel} */
    this.panel = new RecordPanel(this);
    const list = h("div", { class: "record-list" }, this.table, this.bottomPager);
    const content = h("div", { class: "record-split" }, list, this.panel.element);
    content.addEventListener("keydown", (event) => this.handleKey(event));
    const statusBar = h("div", { class: "record-status" }, this.summary, this.toolbar.jumpForm(), this.topPager);
    const sections = [this.toolbar.element, statusBar, this.notes, content, this.command];
    this.element = h("div", { class: "record-browser" }, sections);
  }

  close() {
    this.running.abort();
    this.panel.loading.abort();
  }

  /** Runs the current query, and cancels the previous one. */
  async load() {
    this.running.abort();
    this.running = new AbortController();
    const { signal } = this.running;
    if (this.table.contains(document.activeElement)) this.toolbar.filters.text.focus();
    this.results = LOADING;
    this.render();
    if (!this.query.key_format) {
      const key_format = await detectKeyFormat(this.query.topic, signal);
      if (signal.aborted) return;
      this.replaceQuery({ key_format });
    }
    await runQuery(this.query, signal, (results) => {
      this.results = results;
      this.renderResults();
    });
  }

  /** Stops a search or pauses the live view, and keeps the rows. */
  stop() {
    this.running.abort();
    this.results = { ...this.results, state: "stopped" };
    this.replaceQuery({ live: "" });
  }

  /**
   * Runs another query as a new entry of the history. It starts at the first page, unless `changes` names one.
   * @param {Partial<Query>} changes
   */
  changeQuery(changes) {
    this.query = { ...this.query, ...FIRST_PAGE, record: "", ...changes };
    this.hash = queryUrl(this.query);
    if (this.hash !== location.hash) history.pushState(null, "", this.hash);
    this.load();
  }

  /** @param {Partial<Query>} page */
  goToPage(page) {
    // The bottom pager disappears while the page loads.
    const index = [...this.bottomPager.children].findIndex((button) => button === document.activeElement);
    this.topPager.querySelectorAll("button")[index]?.focus();
    this.changeQuery(page);
  }

  /**
   * Changes and remembers a display setting, and stays on the page.
   * @param {Partial<Query>} changes
   */
  changeDisplay(changes) {
    savePreferences(this.query.topic, changes);
    this.replaceQuery(changes);
    if (changes.tz === undefined) this.load();
  }

  /** @param {Partial<Query>} changes */
  replaceQuery(changes) {
    this.query = { ...this.query, ...changes };
    selectTimeZone(this.query.tz);
    // The router learns of a navigation only after the URL has changed, and that URL must survive.
    if (location.hash === this.hash) history.replaceState(null, "", queryUrl(this.query));
    this.hash = queryUrl(this.query);
    this.render();
  }

  /** A search may have taken long, so only the first page of a list reloads by itself. */
  onProduced() {
    const { query } = this;
    if (!this.running.signal.aborted && !query.live && !isSearch(query) && isFirstPage(query)) this.load();
  }

  /** @param {string} id */
  openPanel(id) {
    this.replaceQuery({ record: id });
    this.panel.element.focus({ preventScroll: true });
    this.panel.element.scrollIntoView({ block: "nearest" });
    // The rows grow when the panel narrows the table.
    this.row(id)?.scrollIntoView({ block: "nearest" });
  }

  closePanel() {
    const id = this.query.record;
    this.replaceQuery({ record: "" });
    (this.row(id) ?? this.toolbar.filters.text).focus();
  }

  /** @param {number} step */
  selectNeighbor(step) {
    const id = this.neighborOf(this.query.record, step);
    if (!id) return;
    this.replaceQuery({ record: id });
    this.row(id)?.scrollIntoView({ block: "nearest" });
  }

  /**
   * @param {string} id
   * @param {number} step
   * @returns {string | undefined}
   */
  neighborOf(id, step) {
    const ids = this.results.records.map(recordId);
    return ids[ids.indexOf(id) + step];
  }

  /** @param {string | undefined} id */
  row(id) {
    return [...this.table.querySelectorAll("tr")].find((row) => id && row.dataset.key === id);
  }

  /** @param {KeyboardEvent} event */
  handleKey(event) {
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    const focusedRow = /** @type {HTMLElement} */ (event.target).closest("tr")?.dataset.key;
    const step = { j: 1, k: -1 }[event.key];
    if (event.key === "Escape" && this.query.record) this.closePanel();
    else if (step && focusedRow) this.row(this.neighborOf(focusedRow, step))?.focus();
    else if (step && this.query.record) this.selectNeighbor(step);
    else return;
    event.preventDefault();
  }

  render() {
    this.element.classList.toggle("has-panel", Boolean(this.query.record));
    this.toolbar.update();
    this.panel.update();
    this.command.replaceChildren(consumeCommand(this.query));
    this.renderResults();
  }

  renderResults() {
    const { state, notes, previousPage, nextPage } = this.results;
    // Screen readers should announce the outcome, and not several counts per second.
    this.summary.ariaBusy = String(state === "searching" || state === "live");
    render(this.summary, summary(this));
    render(this.notes, notes.map((note) => callout("warning", prose(note))));
    render(this.table, recordTable(this));
    render(this.topPager, pager(this));
    render(this.bottomPager, (previousPage || nextPage) && pager(this));
  }
}
