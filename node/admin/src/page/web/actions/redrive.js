/**
 * Redrives dead letters. The route has no preview, so the dialog only confirms the scope.
 * @module
 */

import { postJson } from "../lib/api.js";
import { h, render } from "../lib/dom.js";
import { formatCount } from "../lib/format.js";
import { actionButton, awaitChange, changeFailure } from "../ui/action.js";
import { commandOn } from "../ui/command.js";
import { callout } from "../ui/components.js";
import { closeButton, dialogFooter, openDialog, openMessage, showToast } from "../ui/dialog.js";
import { errorCallout } from "../ui/states.js";

/**
 * @typedef {object} Queue
 * @property {string} topic
 * @property {string} group empty for the dead letters of all groups
 * @property {string | null} [topicId] the id of the topic whose records the view displays
 */

/**
 * @param {Queue} queue
 * @param {() => string[]} selection returns positions as `PARTITION:OFFSET`
 * @param {HTMLElement} outcome displays the progress and the result
 */
export function redriveActions(queue, selection, outcome) {
  /** @type {import("../lib/permissions.js").Permission[]} */
  const permissions = [{ operation: "read", resource: "topic", name: queue.topic }];
  const redriveSelected = () => {
    if (selection().length > 0) confirmRedrive(queue, selection(), outcome);
    else showToast("Select the records to redrive first");
  };
  return [
    actionButton({ label: "Redrive all", permissions, run: () => confirmRedrive(queue, "all", outcome) }),
    actionButton({ label: "Redrive selected", variant: "primary", icon: "rotate-ccw", permissions, run: redriveSelected }),
  ];
}

/**
 * @param {Queue} queue
 * @param {string[]} positions
 */
export function redriveCommand({ topic, group }, positions) {
  const flags = [...(group ? ["--group", group] : []), ...positions.flatMap((position) => ["--at", position])];
  return commandOn("dlq redrive", [topic], flags);
}

/**
 * @param {Queue} queue
 * @param {string[] | "all"} scope
 * @param {HTMLElement} outcome
 */
function confirmRedrive(queue, scope, outcome) {
  if (outcome.ariaBusy) throw new Error("A redrive is still running. Wait for its result.");
  // The view can update while the dialog is open.
  const body = requestBody(queue, scope);
  const report = (/** @type {HTMLElement} */ result) => {
    if (outcome.isConnected) render(outcome, result);
    else openMessage(`Redrive from ${queue.topic}`, result);
  };
  const onclick = async () => {
    if (!dialog.open) return;
    dialog.close();
    outcome.ariaBusy = "true";
    render(outcome, callout("info", "Redriving…"));
    try {
      const { told: summary, sum } = await awaitChange(postJson("redrive", body));
      report(callout(sum.failed?.length > 0 ? "warning" : "success", summary.trim()));
    } catch (error) {
      report(errorCallout(changeFailure(error)));
    }
    outcome.ariaBusy = null;
  };
  const records = scope === "all" ? "all dead letters" : formatCount(scope.length, "dead letter");
  const owner = queue.group && ` of group ${queue.group}`;
  const dialog = openDialog(
    `Redrive ${records}`,
    callout("info", `This sends ${records}${owner} in ${queue.topic} back for another delivery.`),
    scope === "all" && callout("warning", "This includes records on other pages, and records that the search hides."),
    redriveCommand(queue, scope === "all" ? [] : scope),
    dialogFooter(closeButton("Cancel"), h("button", { class: "primary", onclick }, "Redrive")),
  );
}

/**
 * Builds the JSON as text, because a JavaScript number cannot hold every 64-bit offset.
 * @param {Queue} queue
 * @param {string[] | "all"} scope
 */
function requestBody({ topic, group, topicId }, scope) {
  const pairs = scope === "all" ? [] : scope.map((position) => `[${position.replace(":", ",")}]`);
  const queue = `"topic":${JSON.stringify(topic)},"group":${JSON.stringify(group)}`;
  return `{${queue},"topic_id":${JSON.stringify(topicId ?? null)},"all":${scope === "all"},"letters":[${pairs}]}`;
}
