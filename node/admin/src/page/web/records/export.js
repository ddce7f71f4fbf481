/**
 * Exports all records of a query to a file.
 * @module
 */

import { request } from "../lib/api.js";
import { h, render } from "../lib/dom.js";
import { formatBytes, formatCount } from "../lib/format.js";
import { callout } from "../ui/components.js";
import { closeButton, dialogFooter, openDialog } from "../ui/dialog.js";
import { checkbox, field, select } from "../ui/form.js";
import { errorCallout } from "../ui/states.js";
import { apiParams, describeRange, isSearch } from "./query.js";

/** How long the browser may take to start a download. */
const DOWNLOAD_TIMEOUT_MS = 60_000;

/**
 * @param {Blob} file
 * @param {string} name
 */
export function saveFile(file, name) {
  const url = URL.createObjectURL(file);
  h("a", { href: url, download: name }).click();
  window.setTimeout(() => URL.revokeObjectURL(url), DOWNLOAD_TIMEOUT_MS);
}

/**
 * Closing the dialog cancels a running export.
 * @param {import("./query.js").Query} query
 */
export function openExportDialog(query) {
  const cancellation = new AbortController();
  const status = h("div", { role: "status", class: "stack" });
  const format = select("format", [["jsonl", "JSON Lines"], ["csv", "CSV"]], "jsonl");
  const submit = h("button", { type: "submit", class: "primary" }, "Export");
  const showProgress = (/** @type {number} */ size) => {
    render(status, callout("info", `Exporting, ${formatBytes(size)} so far. Close this dialog to cancel.`));
  };
  const onsubmit = async (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    submit.disabled = true;
    showProgress(0);
    const committed = new FormData(form).has("committed");
    const name = `${query.topic}.${format.value}`;
    try {
      const params = { ...apiParams(query), export: format.value, committed, uncommitted: !committed };
      const response = await request("search", params, { signal: cancellation.signal });
      const file = await readCompleteFile(response, showProgress);
      saveFile(file, name);
      const unstable = Number(response.headers.get("highwater-held-offsets"));
      render(
        status,
        callout("success", `Saved ${name}, ${formatBytes(file.size)}.`),
        unstable > 0 && callout("warning", `An open transaction excludes the last ${formatCount(unstable, "offset")}.`),
      );
    } catch (error) {
      render(status, errorCallout(error));
    }
    submit.disabled = false;
  };
  const form = h(
    "form",
    { id: "export", class: "stack", onsubmit },
    h("p", null, `Exports all ${isSearch(query) ? "hits" : "records"} in ${describeRange(query)}, not only this page.`),
    field("Format", format, "JSON Lines preserves all bytes. CSV is for spreadsheets. Both mark uncommitted records."),
    checkbox("Leave out aborted and open transactions", { name: "committed", checked: Boolean(query.committed) }),
    status,
    dialogFooter(closeButton("Close"), submit),
  );
  openDialog("Export records", form).addEventListener("close", () => cancellation.abort());
}

/**
 * @param {Response} response
 * @param {(size: number) => void} onProgress
 */
async function readCompleteFile(response, onProgress) {
  let size = 0;
  let lastChunk = new Uint8Array();
  const counter = new TransformStream({
    transform(chunk, output) {
      size += chunk.length;
      lastChunk = chunk;
      onProgress(size);
      output.enqueue(chunk);
    },
  });
  const counted = new Response(response.body?.pipeThrough(counter), { headers: response.headers });
  const file = await counted.blob().catch(() => null);
  // Some proxies hide that a response was aborted, so the node also ends it with an unterminated line.
  const lastLine = new TextDecoder().decode(lastChunk).split("\n").at(-1) ?? "";
  if (file && lastLine === "") return file;
  const reason = lastLine.startsWith("The export is incomplete.")
    ? lastLine
    : "The node's log has the reason, unless the browser ran out of space. Try again, or use `highwater consume`.";
  throw new Error(`The export failed after ${formatBytes(size)}, and nothing was saved. ${reason}`);
}
