/**
 * Connects a table to a list that the node sorts, filters and paginates. The URL holds the query, so it survives a
 * reload and the Back button.
 * @module
 */

import { render } from "../lib/dom.js";
import { replaceParams } from "../lib/links.js";
import { errorState, loadingState } from "./states.js";
import { PAGE_SIZE, dataTable, lastPage } from "./table.js";

/** @typedef {import("../lib/api.js").Params} Params */
/** @typedef {import("./table.js").TableQuery} TableQuery */

/**
 * @typedef {object} RemoteTableOptions
 * @property {(params: Params, onUpdate: (response: any) => void, onError: (error: unknown) => void) => () => void} load
 *   requests a page, and returns a function that cancels the request
 * @property {(response: any) => import("./table.js").TableOptions} table receives `null` before the first response
 * @property {(response: any) => import("../lib/dom.js").Children} [notices] appear above the table
 * @property {Params} [params] further parameters of the request and the URL
 * @property {import("./table.js").Sort} [sort] the node's default order
 */

export class RemoteTable {
  #container;
  #options;
  /** @type {TableQuery} */
  #query;
  /** @type {any} */
  #response = null;
  /** @type {unknown} */
  #error = null;
  #cancel = () => {};

  /**
   * @param {HTMLElement} container
   * @param {URLSearchParams} urlParams
   * @param {RemoteTableOptions} options
   */
  constructor(container, urlParams, options) {
    this.#container = container;
    this.#options = options;
    this.params = options.params ?? {};
    const column = urlParams.get("sort");
    this.#query = {
      filter: urlParams.get("find") ?? "",
      sort: column ? { column, order: urlParams.get("order") === "asc" ? "asc" : "desc" } : (options.sort ?? null),
      page: Math.max(parseInt(urlParams.get("page") ?? "") || 1, 1) - 1,
    };
  }

  /** @returns {() => void} stops the updates */
  open() {
    this.#load(this.#query);
    return () => this.#cancel();
  }

  /**
   * Changes further parameters, and returns to the first page.
   * @param {Params} params
   */
  setParams(params) {
    this.params = { ...this.params, ...params };
    this.#load({ ...this.#query, page: 0 });
  }

  /**
   * Requests a page. The previous rows stay until it arrives, which avoids flicker while the user types.
   * @param {TableQuery} query
   */
  #load(query) {
    this.#query = query;
    const sort = query.sort === this.#options.sort ? null : query.sort;
    const params = { ...this.params, find: query.filter.trim(), sort: sort?.column, order: sort?.order };
    replaceParams({ ...params, page: query.page > 0 && query.page + 1 });
    this.#cancel();
    this.#cancel = this.#options.load(
      { ...params, from: query.page * PAGE_SIZE, count: PAGE_SIZE },
      (response) => this.#handleResponse(response),
      (error) => {
        this.#error = error;
        this.#render();
      },
    );
    this.#render();
  }

  /** @param {{ total: number }} response */
  #handleResponse(response) {
    const page = lastPage(response.total, PAGE_SIZE);
    if (this.#query.page > page) {
      this.#load({ ...this.#query, page });
      return;
    }
    this.#response = response;
    this.#error = null;
    this.#render();
  }

  #render() {
    const response = this.#response;
    const placeholder = this.#error ? errorState(this.#error, () => this.#load(this.#query)) : !response && loadingState();
    const remote = { query: this.#query, total: response?.total ?? 0, onQuery: this.#load.bind(this) };
    const table = dataTable({ ...this.#options.table(response), placeholder, remote });
    render(this.#container, !placeholder && this.#options.notices?.(response), table);
  }
}
