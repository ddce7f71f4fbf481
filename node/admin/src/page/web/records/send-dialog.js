/**
 * The dialog that producing a new record and resending an existing one share.
 * @module
 */

import { h, render } from "../lib/dom.js";
import { actionButton, awaitChange, isOutcomeUnknown } from "../ui/action.js";
import { commandBlock } from "../ui/command.js";
import { callout } from "../ui/components.js";
import { closeButton, dialogFooter, openDialog, openMessage, showToast } from "../ui/dialog.js";
import { errorCallout } from "../ui/states.js";
import { button } from "./controls.js";

/** @typedef {{ partition: number, offset: number | bigint }} Position */
/** @typedef {Position & { schema?: string, key_schema?: string, notes?: string[] }} Receipt */
/** @typedef {{ onProduced: () => void, openPanel: (id: string) => void }} SendListener */

/**
 * A button that needs the write permission on `topic`.
 * @param {string} topic
 * @param {Omit<Parameters<typeof actionButton>[0], "permissions">} options
 */
export function writeButton(topic, options) {
  return actionButton({ ...options, permissions: [{ operation: "write", resource: "topic", name: topic }] });
}

/**
 * Opens the dialog, which stays open after sending, so that the user can send variations. Send is then disabled until
 * a field changes, and only "Send again" repeats a record.
 * @param {object} options
 * @param {string} options.title
 * @param {import("../lib/dom.js").Child[]} options.fields
 * @param {() => string | null} options.commandLine returns the equivalent command, if there is one
 * @param {() => Promise<Receipt>} options.send
 * @param {SendListener} options.listener
 * @returns {() => void} updates the displayed command
 */
export function openSendDialog({ title, fields, commandLine, send, listener }) {
  const status = h("div", { role: "status", class: "stack" });
  const command = h("details");
  const submit = h("button", { type: "submit", class: "primary" }, "Send");
  const updateCommand = () => {
    const text = commandLine();
    command.hidden = text === null;
    render(command, h("summary", null, "Equivalent command"), text && commandBlock(text));
  };
  const showRecord = (/** @type {Receipt} */ { partition, offset }) => {
    dialog.close();
    listener.openPanel(`${partition}:${offset}`);
  };
  let isSending = false;
  let isEdited = false;
  const sendRecord = async () => {
    if (isSending) return;
    isSending = true;
    isEdited = false;
    if (status.contains(document.activeElement)) submit.focus();
    // A disabled button would lose the keyboard focus.
    submit.ariaDisabled = "true";
    updateCommand();
    render(status, callout("info", "Waiting for the acknowledgement…"));
    try {
      const receipt = await awaitChange(send());
      const link = button("Show record", () => showRecord(receipt), { class: "small" });
      const repeat = button("Send again", sendRecord, { class: "small" });
      const notes = (receipt.notes ?? []).map((note) => callout("warning", note));
      render(status, callout("success", describeReceipt(receipt), " ", link, " ", repeat), notes);
      if (!dialog.open) reportLateReceipt(title, receipt);
      if (isEdited) submit.ariaDisabled = null;
      listener.onProduced();
    } catch (error) {
      render(status, sendFailure(error));
      if (!dialog.open) openMessage(title, sendFailure(error));
      submit.ariaDisabled = null;
    }
    isSending = false;
    status.scrollIntoView({ block: "nearest" });
  };
  const onsubmit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    if (!submit.ariaDisabled) sendRecord();
  };
  const oninput = () => {
    isEdited = true;
    if (!isSending) submit.ariaDisabled = null;
    updateCommand();
  };
  const props = { id: "send", class: "stack", onsubmit, oninput };
  const dialog = openDialog(title, h("form", props, fields, command, status, dialogFooter(closeButton("Close"), submit)));
  dialog.addEventListener("close", () => isSending && showToast("The record is still being sent"));
  updateCommand();
  return updateCommand;
}

/**
 * Reports a success after its dialog has closed. Warnings stay until the user dismisses them.
 * @param {string} title
 * @param {Receipt} receipt
 */
function reportLateReceipt(title, receipt) {
  const text = describeReceipt(receipt);
  if (receipt.notes) openMessage(title, callout("success", text), receipt.notes.map((note) => callout("warning", note)));
  else showToast(text);
}

/** @param {Receipt} receipt */
function describeReceipt({ partition, offset, schema, key_schema }) {
  const schemas = [key_schema && `the key in ${key_schema}`, schema && `the value in ${schema}`].filter(Boolean);
  const encoding = schemas.length > 0 ? `, with ${schemas.join(" and ")}` : "";
  return `The record was sent to partition ${partition}, offset ${offset}${encoding}.`;
}

/** @param {unknown} error */
function sendFailure(error) {
  const unknown = "The node did not respond, so the record may or may not have been sent.";
  return errorCallout(isOutcomeUnknown(error) ? unknown : error);
}
