/**
 * The table of all views, with sorting, filtering and pagination.
 *
 * Only one page of rows is in the DOM. Unlike virtual scrolling, this allows rows of any height, so long names wrap
 * instead of being truncated.
 * @module
 */

import { Component, classNames, h, render } from "../lib/dom.js";
import { formatNumber } from "../lib/format.js";
import { controlOf, searchBox } from "./form.js";
import { icon } from "./icon.js";
import { emptyState } from "./states.js";

/** @typedef {import("../lib/dom.js").Children} Children */
/** @typedef {string | number | bigint | null | undefined} Value */
/** @typedef {{ column: string, order: "asc" | "desc" }} Sort `column` is a column's `sortKey`, or else its title */
/** @typedef {{ filter: string, sort: Sort | null, page: number }} TableQuery */

/**
 * @template [Row=any]
 * @typedef {object} Column
 * @property {string} title
 * @property {() => Children} [header] replaces the title in the header cell
 * @property {(row: Row) => Value} [value] makes the column sortable and filterable, and is its default content
 * @property {(row: Row) => Children} [cell]
 * @property {string} [sortKey] makes the column of a remote table sortable
 * @property {"number" | "name" | "text"} [kind] numbers align right; names and text wrap
 * @property {"desc"} [firstOrder] makes the first click sort in descending order, as it does for numbers
 * @property {boolean} [optional] whether narrow screens hide the column
 * @property {string} [hint] the header's tooltip
 * @property {string} [class]
 */

/**
 * @template [Row=any]
 * @typedef {object} TableOptions
 * @property {string} label the accessible name
 * @property {(Column<Row> | false | null | undefined)[]} columns
 * @property {Row[]} rows
 * @property {string} [id]
 * @property {(row: Row) => Value} [rowKey] identifies a row across updates
 * @property {(row: Row) => import("../lib/dom.js").Props} [rowProps]
 * @property {(row: Row) => unknown} [onRowClick] also handles Enter and Space
 * @property {string | false} [filter] adds a filter box with this label
 * @property {Children} [toolbar]
 * @property {Children} [footer]
 * @property {Sort} [sort] the initial order
 * @property {number} [pageSize]
 * @property {Children} [empty] replaces the rows if there are none
 * @property {Children} [placeholder] replaces the rows unconditionally: a loading or error state
 * @property {{ query: TableQuery, total: number, onQuery: (query: TableQuery) => void }} [remote] set if the node sorts,
 *   filters and paginates; `rows` is then the current page
 */

export const PAGE_SIZE = 50;

const COLLATOR = new Intl.Collator("en", { numeric: true });

/**
 * Creates a table. If `render` finds a table with the same id or label, that table keeps its order, filter and page.
 * @template [Row=any]
 * @param {TableOptions<Row>} options
 * @returns {HTMLElement}
 */
export function dataTable(options) {
  const table = new DataTable();
  table.dataset.key = options.id ?? options.label;
  if (options.id) table.id = options.id;
  table.update(options);
  return table;
}

class DataTable extends Component {
  /** @type {TableQuery | undefined} */
  #localQuery;

  /** @returns {TableQuery} */
  get #query() {
    return this.options.remote?.query ?? this.#localQuery ?? { filter: "", sort: this.options.sort ?? null, page: 0 };
  }

  connectedCallback() {
    if (!this.hasChildNodes()) this.#render();
  }

  /** @param {TableOptions} options */
  update(options) {
    super.update(options);
    if (this.isConnected || this.hasChildNodes()) this.#render();
  }

  /** @param {Partial<TableQuery>} change */
  #changeQuery(change) {
    this.#localQuery = { ...this.#query, page: 0, ...change };
    if (this.options.remote) this.options.remote.onQuery(this.#localQuery);
    else this.#render();
    if (this.getBoundingClientRect().top < 0) this.scrollIntoView();
  }

  #render() {
    /** @type {TableOptions} */
    const { label, remote, footer, placeholder, pageSize = PAGE_SIZE } = this.options;
    /** @type {Column[]} */
    const columns = this.options.columns.filter(Boolean);
    const matching = remote ? this.options.rows : selectRows(this.options.rows, columns, this.#query);
    const total = remote?.total ?? matching.length;
    const page = Math.min(this.#query.page, lastPage(total, pageSize));
    /** @type {unknown[]} */
    const rows = remote || total <= pageSize ? matching : matching.slice(page * pageSize, (page + 1) * pageSize);
    const state = placeholder || (rows.length === 0 && this.#emptyState());
    const pager = !placeholder && total > pageSize && this.#pager(page, pageSize, total);
    const head = h("thead", null, h("tr", null, columns.map((column) => this.#headerCell(column))));
    const body = h("tbody", null, rows.map((row) => this.#row(row, columns)));
    // The tab stop lets keyboard users scroll a table that is wider than the screen.
    const scroller = { class: "table-scroll", "data-key": "rows", tabindex: 0, role: "group", "aria-label": label };
    render(
      this,
      this.#toolbar(),
      state || h("div", scroller, h("table", { "aria-label": label }, head, body)),
      (footer || pager) && h("div", { class: "table-footer", "data-key": "footer" }, footer, pager),
    );
  }

  #toolbar() {
    const { filter, toolbar } = this.options;
    const oninput = (/** @type {Event} */ event) => this.#changeQuery({ filter: controlOf(event).value });
    const box = filter && searchBox(filter, { value: this.#query.filter, oninput });
    return (box || toolbar) && h("div", { class: "toolbar table-toolbar", "data-key": "toolbar" }, box, toolbar);
  }

  #emptyState() {
    const filter = this.#query.filter.trim();
    if (filter) return emptyState("No matches", [`Nothing matches “${filter}”. Change or clear the filter.`]);
    return this.options.empty ?? emptyState("No data");
  }

  /** @param {Column} column */
  #headerCell(column) {
    const props = { scope: "col", class: cellClass(column), title: column.hint };
    const key = this.options.remote ? column.sortKey : column.value && sortKey(column);
    if (!key) return h("th", props, column.header?.() ?? column.title);
    const { sort } = this.#query;
    const order = sort?.column === key ? sort.order : null;
    const descendsNext = order ? order === "asc" : column.kind === "number" || column.firstOrder === "desc";
    const onclick = () => this.#changeQuery({ sort: { column: key, order: descendsNext ? "desc" : "asc" } });
    const indicator = icon(order ? { asc: "arrow-up", desc: "arrow-down" }[order] : "chevrons-up-down");
    const button = h("button", { type: "button", class: "sort", onclick }, column.title, indicator);
    return h("th", { ...props, "aria-sort": order && { asc: "ascending", desc: "descending" }[order] }, button);
  }

  /**
   * @param {unknown} row
   * @param {Column[]} columns
   */
  #row(row, columns) {
    const { rowKey, rowProps, onRowClick } = this.options;
    const interaction = onRowClick && clickableRowProps(() => onRowClick(row));
    const cells = columns.map((column) => h("td", { class: cellClass(column) }, cellContent(column, row)));
    return h("tr", { "data-key": rowKey?.(row), ...interaction, ...rowProps?.(row) }, cells);
  }

  /**
   * @param {number} page
   * @param {number} pageSize
   * @param {number} total
   */
  #pager(page, pageSize, total) {
    const last = lastPage(total, pageSize);
    const buttons = [
      { label: "First page", symbol: "chevrons-left", target: 0 },
      { label: "Previous page", symbol: "chevron-left", target: Math.max(page - 1, 0) },
      { label: "Next page", symbol: "chevron-right", target: Math.min(page + 1, last) },
      { label: "Last page", symbol: "chevrons-right", target: last },
    ].map(({ label, symbol, target }) => {
      const onclick = () => target !== page && this.#changeQuery({ page: target });
      // Unlike `disabled`, `aria-disabled` keeps the focus on the button.
      const props = { "aria-label": label, title: label, "aria-disabled": target === page && "true", onclick };
      return h("button", { type: "button", class: "small", ...props }, icon(symbol));
    });
    const range = `${formatNumber(page * pageSize + 1)}–${formatNumber(Math.min((page + 1) * pageSize, total))}`;
    return h("div", { class: "pager" }, h("span", null, `${range} of ${formatNumber(total)}`), buttons);
  }
}

customElements.define("data-table", DataTable);

/**
 * The zero-based index of the last page.
 * @param {number} total
 * @param {number} pageSize
 */
export function lastPage(total, pageSize) {
  return Math.max(Math.ceil(total / pageSize) - 1, 0);
}

/** @param {Column} column */
function sortKey(column) {
  return column.sortKey ?? column.title;
}

/** @param {Column} column */
function cellClass(column) {
  return classNames(column.kind && `cell-${column.kind}`, column.optional && "optional", column.class);
}

/**
 * @param {Column} column
 * @param {unknown} row
 */
function cellContent(column, row) {
  if (column.cell) return column.cell(row);
  const value = column.value?.(row);
  return column.kind === "number" && typeof value !== "string" ? formatNumber(value) : (value ?? "–");
}

/**
 * Filters and sorts rows. Missing values come last in either order.
 * @param {unknown[]} rows
 * @param {Column[]} columns
 * @param {TableQuery} query
 */
function selectRows(rows, columns, { filter, sort }) {
  const needle = filter.trim().toLowerCase();
  const contains = (/** @type {Value} */ value) => String(value ?? "").toLowerCase().includes(needle);
  const matching = rows.filter((row) => columns.some((column) => contains(column.value?.(row))));
  const value = columns.find((column) => sortKey(column) === sort?.column)?.value;
  if (!value) return matching;
  const sign = sort?.order === "desc" ? -1 : 1;
  return matching.sort((leftRow, rightRow) => {
    const left = value(leftRow) ?? null;
    const right = value(rightRow) ?? null;
    if (left === null || right === null) return Number(left === null) - Number(right === null);
    if (typeof left === "string" || typeof right === "string") return sign * COLLATOR.compare(`${left}`, `${right}`);
    return sign * (Number(left > right) - Number(left < right));
  });
}

/** @param {() => unknown} activate */
function clickableRowProps(activate) {
  const onclick = (/** @type {MouseEvent} */ event) => {
    const isOnControl = /** @type {Element} */ (event.target).closest("a, button, input, label");
    const selection = window.getSelection();
    const isSelectingText = selection?.toString() && selection.containsNode(/** @type {Node} */ (event.target), true);
    if (!isOnControl && !isSelectingText) activate();
  };
  const onkeydown = (/** @type {KeyboardEvent} */ event) => {
    const row = /** @type {HTMLElement} */ (event.currentTarget);
    if (event.target !== row) return;
    const neighbor = { ArrowDown: row.nextElementSibling, ArrowUp: row.previousElementSibling }[event.key];
    if (neighbor instanceof HTMLElement) neighbor.focus();
    else if (event.key === "Enter" || event.key === " ") activate();
    else return;
    event.preventDefault();
  };
  return { tabindex: 0, onclick, onkeydown };
}
