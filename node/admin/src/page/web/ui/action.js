/**
 * Actions that change the cluster: the button that starts one, and the dialog that previews and confirms it.
 * @module
 */

import { ApiError, postJson } from "../lib/api.js";
import { escapeInvisible, h, render } from "../lib/dom.js";
import { formatNumber } from "../lib/format.js";
import { denialReason } from "../lib/permissions.js";
import { clusterName } from "../lib/session.js";
import { callout, prose } from "./components.js";
import { closeButton, dialogFooter, openDialog, openMessage, showToast } from "./dialog.js";
import { checkbox, controlOf, field, input } from "./form.js";
import { icon } from "./icon.js";
import { errorCallout } from "./states.js";
import { dataTable } from "./table.js";

/** @typedef {import("../lib/permissions.js").Permission} Permission */
/** @typedef {number | bigint} Offset */
/** @typedef {{ topic: string, partition: number, committed_offset: Offset | null, new_offset: Offset }} OffsetChange */
/** @typedef {{ text: string, losses: string[], warnings: string[], moves: OffsetChange[] }} Preview */

/**
 * @typedef {object} Action
 * @property {string} title
 * @property {string} submitLabel
 * @property {string} route relative to `api/actions/`
 * @property {import("../lib/dom.js").Child[]} [fields]
 * @property {() => object | null} request returns `null` while a field is missing, and throws if one is invalid
 * @property {(force: string[]) => HTMLElement} command receives `["--force"]` if the user has accepted the risk
 * @property {string} [forceLabel] of the checkbox that stands for `--force`, which appears after a refusal
 * @property {() => Permission[]} [permissions] those that depend on the fields
 * @property {string} [confirmName] the name that the user must type if the action deletes data
 * @property {() => unknown} [onSuccess]
 */

const PREVIEW_DEBOUNCE_MS = 250;

/**
 * A button that starts an action. If the action is unavailable, the button is disabled but stays focusable, and a click
 * explains how to enable it. The button has state, so create it once and not in each `render`.
 * @param {object} options
 * @param {string} options.label
 * @param {Permission[]} options.permissions
 * @param {() => unknown} options.run
 * @param {"primary" | "danger"} [options.variant]
 * @param {string} [options.icon]
 */
export function actionButton({ label, permissions, run, variant, icon: iconName }) {
  const checkPermissions = async () => {
    const reason = await denialReason(permissions);
    button.ariaDisabled = reason === null ? null : "true";
    button.title = escapeInvisible(reason?.replaceAll("`", "") ?? "");
    return reason;
  };
  const onclick = async () => {
    if (button.ariaBusy) return;
    button.ariaBusy = "true";
    try {
      // ACLs may have changed since the button was rendered.
      const reason = await checkPermissions();
      if (reason === null) await run();
      else openMessage(label, callout("info", prose(reason)));
    } catch (error) {
      openMessage(label, errorCallout(error));
    }
    button.ariaBusy = null;
  };
  const button = h("button", { type: "button", class: variant, onclick }, iconName && icon(iconName), label);
  checkPermissions();
  return button;
}

/** @param {Action} action */
export function openAction(action) {
  new ActionDialog(action).refreshPreview(0);
}

/**
 * Waits for a request that changes something. Until it ends, the browser asks before it leaves the page, which would
 * abort the request and hide its outcome.
 * @template T
 * @param {Promise<T>} response
 */
export async function awaitChange(response) {
  const confirmLeaving = (/** @type {Event} */ event) => event.preventDefault();
  window.addEventListener("beforeunload", confirmLeaving);
  try {
    return await response;
  } finally {
    window.removeEventListener("beforeunload", confirmLeaving);
  }
}

/**
 * Whether the network or a proxy has failed, which can happen after the node has received the request.
 * @param {unknown} error
 */
export function isOutcomeUnknown(error) {
  return error instanceof TypeError || (error instanceof ApiError && (error.status === 502 || error.status === 504));
}

/**
 * Explains why a change failed.
 * @param {unknown} error
 */
export function changeFailure(error) {
  return isOutcomeUnknown(error) ? "The node did not respond, so this may or may not have happened." : error;
}

/** The dialog of an action. It submits only the request whose preview it displays. */
class ActionDialog {
  /** @type {{ request: object, isDestructive: boolean } | null} */
  previewed = null;
  /** Increases with each edit, so that the preview of an earlier edit is ignored. */
  revision = 0;
  isForced = false;

  /** @param {Action} action */
  constructor(action) {
    this.action = action;
    // A group's name may contain characters that cannot be typed. The user types their escapes.
    this.expectedName = escapeInvisible(action.confirmName ?? "").replaceAll("\n", "\\n").replaceAll("\t", "\\t").trim();
    this.confirmInput = input("confirm", { oninput: () => this.updateControls() });
    this.confirmField = field(["Type ", h("code", null, this.expectedName), " to confirm"], this.confirmInput);
    this.fields = h("fieldset", { oninput: () => this.refreshPreview(PREVIEW_DEBOUNCE_MS) }, action.fields);
    this.preview = h("div", { class: "preview", "aria-live": "polite" });
    const onchange = (/** @type {Event} */ event) => {
      this.isForced = controlOf(event).checked;
      this.refreshPreview(0);
    };
    const force = action.forceLabel && checkbox(`${action.forceLabel} (--force)`, { name: "force", onchange });
    this.forceField = h("fieldset", { hidden: true }, force);
    this.command = h("div");
    this.submit = h("button", { type: "submit", class: "primary" }, action.submitLabel);
    this.cancel = closeButton("Cancel");
    const onsubmit = (/** @type {Event} */ event) => {
      event.preventDefault();
      if (!this.submit.disabled) this.execute();
    };
    const footer = dialogFooter(this.cancel, this.submit);
    const content = [this.fields, this.preview, this.forceField, this.confirmField, this.command, footer];
    this.dialog = openDialog(action.title, h("form", { onsubmit }, content));
    this.dialog.addEventListener("cancel", () => this.fields.disabled && showToast("The change is still in progress"));
  }

  updateControls() {
    const isDestructive = this.previewed?.isDestructive ?? false;
    const isConfirmed = !isDestructive || this.confirmInput.value.trim() === this.expectedName;
    this.confirmField.hidden = !isDestructive;
    this.submit.classList.toggle("danger", isDestructive);
    this.submit.disabled = this.previewed === null || !isConfirmed || this.fields.disabled;
  }

  /** @param {number} delayMs */
  async refreshPreview(delayMs) {
    const revision = ++this.revision;
    this.previewed = null;
    this.updateControls();
    this.preview.ariaBusy = "true";
    try {
      render(this.command, this.action.command(this.isForced ? ["--force"] : []));
      await new Promise((resolve) => window.setTimeout(resolve, delayMs));
      if (revision !== this.revision) return;
      const request = await this.validatedRequest();
      const preview = request && (await postJson(`actions/${this.action.route}`, request));
      if (revision !== this.revision) return;
      if (preview) {
        this.previewed = { request: { ...request, basis: preview.basis }, isDestructive: preview.losses.length > 0 };
      }
      render(this.preview, preview && previewContent(preview));
    } catch (error) {
      if (revision !== this.revision) return;
      this.showError(error);
    }
    this.preview.ariaBusy = null;
    this.updateControls();
    if (!this.action.fields) this.confirmInput.focus();
  }

  async validatedRequest() {
    const invalid = [...this.fields.querySelectorAll("input")].find((control) => !control.validity.valid);
    if (invalid) throw new Error(`${invalid.name}: ${invalid.validationMessage}`);
    const request = this.action.request();
    const reason = request && (await denialReason(this.action.permissions?.() ?? []));
    if (reason) throw new Error(reason);
    return request && this.isForced ? { ...request, force: true } : request;
  }

  async execute() {
    if (this.previewed === null) return;
    const { request, isDestructive } = this.previewed;
    const confirm = isDestructive ? this.action.confirmName : null;
    this.setPhase("submitting");
    try {
      const outcome = await awaitChange(postJson(`actions/${this.action.route}`, { ...request, execute: true, confirm }));
      showToast(outcome.text);
      if (this.dialog.open) await this.action.onSuccess?.();
      this.dialog.close();
    } catch (error) {
      this.previewed = null;
      this.confirmInput.value = "";
      this.showError(changeFailure(error));
      this.setPhase("editing");
      if (!this.dialog.open) openMessage(this.action.title, errorCallout(changeFailure(error)));
    }
  }

  /** @param {"editing" | "submitting"} phase */
  setPhase(phase) {
    const controls = [this.confirmInput, this.fields, this.forceField, this.cancel];
    for (const control of controls) control.disabled = phase === "submitting";
    this.preview.ariaBusy = phase === "submitting" ? "true" : null;
    this.updateControls();
  }

  /** @param {unknown} error */
  showError(error) {
    const retry = h("button", { type: "button", class: "small", onclick: () => this.refreshPreview(0) }, "Check again");
    render(this.preview, errorCallout(error, retry));
    this.forceField.hidden = !this.action.forceLabel;
  }
}

/** @type {import("./table.js").Column<OffsetChange>[]} */
const OFFSET_COLUMNS = [
  { title: "Partition", kind: "name", value: (change) => `${change.topic}-${change.partition}` },
  { title: "Current offset", kind: "number", value: (change) => change.committed_offset },
  { title: "New offset", kind: "number", value: (change) => change.new_offset },
  { title: "Change", kind: "number", optional: true, cell: formatOffsetChange },
];

/** @param {OffsetChange} change */
function formatOffsetChange({ committed_offset: current, new_offset: target }) {
  if (current === null) return "–";
  return `${target > current ? "+" : ""}${formatNumber(BigInt(target) - BigInt(current))}`;
}

/** @param {Preview} preview */
function previewContent({ text, losses, warnings, moves }) {
  const lossHeading = h("strong", null, `This permanently deletes from cluster ${clusterName()}:`);
  return [
    losses.length > 0 && callout("danger", lossHeading, h("ul", null, losses.map((loss) => h("li", null, loss)))),
    text !== "" && callout("info", text.trim().split("\n").map((line) => h("p", { class: "sentence" }, line))),
    warnings.map((warning) => callout("warning", prose(warning))),
    moves.length > 0 && dataTable({ label: "Offset changes", columns: OFFSET_COLUMNS, rows: moves }),
  ];
}
