/**
 * Modal dialogs and toasts.
 * @module
 */

import { elementById, h } from "../lib/dom.js";
import { clusterName } from "../lib/session.js";

/** @typedef {import("../lib/dom.js").Children} Children */

const TOAST_MS = 6000;

/** The cluster's name, in the cluster's colour. */
export function clusterBadge() {
  return h("span", { class: "cluster-badge" }, clusterName());
}

/**
 * Opens a modal dialog, which removes itself when it closes. It names the cluster, because its backdrop dims the header.
 * @param {string} title
 * @param {Children[]} children
 */
export function openDialog(title, ...children) {
  const cluster = h("p", { class: "muted" }, "Cluster ", clusterBadge());
  const header = h("div", { class: "dialog-header" }, h("h2", null, title), cluster);
  const dialog = h("dialog", { class: "modal", "aria-label": title, onclose: () => dialog.remove() }, header, ...children);
  dialog.addEventListener("click", ignoreRepeatedClick, { capture: true });
  dialog.addEventListener("keydown", ignoreHeldEnter);
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

/**
 * The second click of a double-click must neither repeat a change, nor press a button that the first one has revealed.
 * @param {MouseEvent} event
 */
function ignoreRepeatedClick(event) {
  const button = /** @type {Element} */ (event.target).closest(".dialog-footer button, [role=status] button");
  if (!button || event.detail < 2) return;
  event.preventDefault();
  event.stopPropagation();
}

/** @param {KeyboardEvent} event */
function ignoreHeldEnter(event) {
  if (event.repeat && event.key === "Enter" && !(event.target instanceof HTMLTextAreaElement)) event.preventDefault();
}

/**
 * Opens a dialog whose only action is to close.
 * @param {string} title
 * @param {Children[]} children
 */
export function openMessage(title, ...children) {
  return openDialog(title, ...children, dialogFooter(closeButton("Close")));
}

/** @param {Children[]} buttons */
export function dialogFooter(...buttons) {
  return h("div", { class: "actions dialog-footer" }, ...buttons);
}

/** @param {string} label */
export function closeButton(label) {
  const onclick = (/** @type {Event} */ event) => /** @type {Element} */ (event.currentTarget).closest("dialog")?.close();
  return h("button", { type: "button", onclick }, label);
}

/**
 * Reports an outcome for a few seconds.
 * @param {string} text
 */
export function showToast(text) {
  // Only a popover can appear above a modal dialog.
  const toast = h("p", { class: "toast sentence", popover: "manual" }, text.trim());
  elementById("toasts").replaceChildren(toast);
  toast.showPopover();
  window.setTimeout(() => toast.remove(), TOAST_MS);
}
