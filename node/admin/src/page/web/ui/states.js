/**
 * The loading, empty, failed and forbidden states of a view.
 * @module
 */

import { ApiError, subscribe } from "../lib/api.js";
import { h, render } from "../lib/dom.js";
import { formatDuration, trimZeros } from "../lib/format.js";
import { callout, prose } from "./components.js";
import { icon } from "./icon.js";

/** @typedef {import("../lib/dom.js").Children} Children */

const STATE_ICONS = { empty: "inbox", failed: "circle-alert", forbidden: "lock" };

/**
 * @param {keyof typeof STATE_ICONS} kind
 * @param {string} title
 * @param {Children} text
 * @param {Children[]} actions
 */
function state(kind, title, text, ...actions) {
  return h(
    "div",
    { class: `state state-${kind}`, role: kind === "empty" ? "status" : "alert", "data-key": kind },
    h("span", { class: "state-icon" }, icon(STATE_ICONS[kind])),
    h("p", { class: "state-title" }, title),
    text && h("p", { class: "muted" }, typeof text === "string" ? prose(text) : text),
    h("div", { class: "actions" }, ...actions),
  );
}

export function loadingState(text = "Loading…") {
  const props = { class: "state state-loading", role: "status", "data-key": "loading" };
  return h("div", props, h("span", { class: "spinner" }), h("p", { class: "muted" }, text));
}

/**
 * @param {string} title
 * @param {Children} [text] how to get content here
 * @param {Children[]} actions
 */
export function emptyState(title, text, ...actions) {
  return state("empty", title, text, ...actions);
}

/** @param {string} text names the missing permission */
export function forbiddenState(text) {
  return state("forbidden", "Permission required", text);
}

/**
 * Replaces content that could not be loaded.
 * @param {unknown} error
 * @param {() => unknown} [retry]
 */
export function errorState(error, retry) {
  if (error instanceof ApiError && error.isForbidden) return forbiddenState(errorMessage(error));
  const button = retry && h("button", { type: "button", onclick: () => retry() }, icon("refresh-cw"), "Retry");
  const title = error instanceof ApiError && error.status === 404 ? "Not found" : "Could not load the data";
  return state("failed", title, errorMessage(error), button);
}

/**
 * Reports an error next to other content.
 * @param {unknown} error
 * @param {Children[]} actions
 */
export function errorCallout(error, ...actions) {
  return callout("danger", h("p", { role: "alert" }, prose(errorMessage(error))), ...actions);
}

/** @param {unknown} error */
function errorMessage(error) {
  return (error instanceof Error ? error.message : String(error)).trim();
}

/**
 * Warns if the node's metadata is stale.
 * @param {{ stale_seconds?: number | null }} response
 */
export function staleWarning({ stale_seconds: seconds }) {
  if (seconds === null || seconds === undefined) return null;
  const age = trimZeros(formatDuration(Math.floor(seconds)));
  const text = `This node has had no contact with a controller for ${age}. Leaders and in-sync replicas may have changed.`;
  return callout("warning", h("p", { class: "stale-warning" }, text));
}

/**
 * Renders each update of a live view, and its loading and error states.
 * @param {Element} container
 * @param {string} path
 * @param {import("../lib/api.js").Params} params
 * @param {(update: any) => Children} view
 * @returns {() => void} unsubscribes
 */
export function renderLive(container, path, params, view) {
  render(container, loadingState());
  const onError = (/** @type {ApiError} */ error) => render(container, errorState(error));
  return subscribe(path, params, (update) => render(container, view(update)), onError);
}

/**
 * Renders the result of `load`, and its loading and error states.
 * @template T
 * @param {Element} container
 * @param {() => Promise<T>} load
 * @param {(result: T) => Children} view
 */
export async function renderAsync(container, load, view) {
  render(container, loadingState());
  try {
    render(container, view(await load()));
  } catch (error) {
    render(container, errorState(error, () => renderAsync(container, load, view)));
  }
}
