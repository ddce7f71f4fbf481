/**
 * A list of any length: only the rows that are seen are asked for, and only those exist.
 * @module
 */

import { h, morph } from "./dom.js";

/** So many rows beyond the edge are there before anybody scrolls to them. */
const BEYOND = 60;
/** However fast somebody scrolls, other rows are asked for no more often. */
const ASK_INTERVAL_MS = 50;

export class List {
  #rowHeight;
  #ask;
  #total = 0;
  #from = 0;
  #count = 0;
  /** Behind the last row that is there. */
  #loaded = 0;
  /** @type {Map<number, HTMLElement>} */
  #rows = new Map();
  #timer = 0;

  /**
   * @param {number} rowHeight in pixels, the same for all
   * @param {(from: number, count: number) => void} ask is told which rows are wanted; `fill` takes them
   */
  constructor(rowHeight, ask) {
    this.#rowHeight = rowHeight;
    this.#ask = ask;
    this.body = h("div", { class: "rows", role: "rowgroup" });
    this.element = h("div", { class: "list", tabindex: 0 }, this.body);
    this.element.addEventListener("scroll", () => this.#scrolled(), { passive: true });
  }

  /** Asks for the rows that are seen now. */
  begin() {
    // The view may have been left while somebody still scrolled.
    if (!this.element.isConnected) return;
    const height = this.element.clientHeight || window.innerHeight;
    const first = Math.floor(this.element.scrollTop / this.#rowHeight);
    this.#from = Math.max(0, first - BEYOND);
    this.#count = Math.ceil(height / this.#rowHeight) + 2 * BEYOND;
    this.#ask(this.#from, this.#count);
  }

  /**
   * @param {number} total
   * @param {number} from
   * @param {HTMLElement[]} rows
   */
  fill(total, from, rows) {
    this.#total = total;
    this.#loaded = from + rows.length;
    this.body.style.height = `${total * this.#rowHeight}px`;
    const wanted = new Map(rows.map((row, at) => [from + at, row]));
    for (const [at, row] of this.#rows) {
      const next = wanted.get(at);
      if (next) morph(row, next);
      else row.remove();
    }
    // Rows that stay are not touched, so that scrolling costs only those that come.
    let before = this.body.firstElementChild;
    this.#rows = new Map([...wanted].map(([at, row]) => [at, this.#rows.get(at) ?? row]));
    for (const [at, row] of this.#rows) {
      if (row === before) {
        before = before.nextElementSibling;
      } else {
        row.style.top = `${at * this.#rowHeight}px`;
        this.body.insertBefore(row, before);
      }
    }
  }

  #scrolled() {
    const first = this.element.scrollTop / this.#rowHeight;
    const last = first + this.element.clientHeight / this.#rowHeight;
    const isNear = first - this.#from < BEYOND / 2 && this.#from > 0;
    const isThere = this.#loaded - last > BEYOND / 2 || this.#loaded >= this.#total;
    if (!isNear && isThere) return;
    if (this.#timer !== 0) return;
    this.#timer = window.setTimeout(() => {
      this.#timer = 0;
      this.begin();
    }, ASK_INTERVAL_MS);
  }
}
