/**
 * Form controls.
 * @module
 */

import { h } from "../lib/dom.js";
import { icon } from "./icon.js";

/** @typedef {import("../lib/dom.js").Children} Children */
/** @typedef {import("../lib/dom.js").Props} Props */

/**
 * @param {Children} label
 * @param {HTMLElement} control
 * @param {Children} [hint]
 */
export function field(label, control, hint) {
  return h("label", { class: "field" }, h("span", null, label), control, hint && h("small", null, hint));
}

/**
 * A text input without the browser's completion and correction.
 * @param {string} name
 * @param {Props} [props]
 */
export function input(name, props = {}) {
  return h("input", { name, autocomplete: "off", autocapitalize: "off", spellcheck: "false", ...props });
}

/**
 * @param {string} label also the placeholder
 * @param {Props} props
 */
export function searchBox(label, props) {
  const control = input("find", { type: "search", placeholder: label, "aria-label": label, ...props });
  return h("span", { class: "search-box" }, icon("search"), control);
}

/**
 * @param {string} name
 * @param {string[][]} options pairs of a value and its label
 * @param {string} [selected]
 * @param {Props} [props]
 */
export function select(name, options, selected, props = {}) {
  const items = options.map(([value, label]) => h("option", { value, selected: value === selected }, label));
  return h("select", { name, ...props }, items);
}

/**
 * @param {Children} label
 * @param {Props} props of the input
 */
export function checkbox(label, props) {
  return h("label", { class: "checkbox" }, h("input", { type: "checkbox", ...props }), label);
}

/**
 * The control whose handler is running.
 * @param {Event} event
 */
export function controlOf(event) {
  return /** @type {HTMLInputElement} */ (event.currentTarget);
}

/** @param {HTMLTextAreaElement} textarea */
export function nonEmptyLines(textarea) {
  return textarea.value.split("\n").map((line) => line.trim()).filter(Boolean);
}
