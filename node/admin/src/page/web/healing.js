/**
 * The Overview's section on healing, by which the controller restores lost replicas.
 * @module
 */

import { h } from "./lib/dom.js";
import { formatBytes, formatCount, formatDuration, formatNumber } from "./lib/format.js";
import { topicLink } from "./lib/links.js";
import { sentence } from "./problems.js";
import { command } from "./ui/command.js";
import { badge, prose, section } from "./ui/components.js";
import { dataTable } from "./ui/table.js";

/**
 * @typedef {object} Move
 * @property {string} topic
 * @property {number} partition
 * @property {string} state
 * @property {string} reason_text
 * @property {number[]} from
 * @property {number[]} to
 * @property {number | null} bytes_left
 * @property {number | null} seconds_left
 *
 * @typedef {object} Healing
 * @property {keyof typeof MODES} mode
 * @property {number} delay_ms
 * @property {{ id: number, down_ms: number | null, is_drained: boolean }[]} nodes
 * @property {{ running: number, planned: number, blocked: number, bytes_left: number }} totals
 * @property {Move[]} moves
 * @property {string[]} notes
 *
 * @typedef {{ healing: Healing | null, healing_error: string | null }} HealingResponse
 */

const MODES = {
  on: "The controller restores lost redundancy.",
  advise: "The controller only reports what it would do. `highwater config set highwater.healing=on` lets it act.",
  off: "The controller does not restore lost redundancy.",
};

/** @param {HealingResponse} response */
export function healingSection({ healing, healing_error: error }) {
  const status = healing ? statusLines(healing) : [sentence(`the status is unknown: ${error}`)];
  return section(
    { id: "healing", title: "Healing" },
    h("div", { class: "card healing-status" }, status.map((line) => h("p", null, line))),
    healing && healing.moves.length > 0 && moveTable(healing),
    command("cluster", "healing"),
  );
}

/** @param {Healing} healing */
function statusLines({ mode, delay_ms: delayMs, nodes, totals, notes }) {
  const lines = [];
  for (const { id, down_ms: downMs, is_drained: isDrained } of nodes) {
    if (mode === "off" || downMs === null || downMs >= delayMs || isDrained) continue;
    lines.push(`Node ${id} is down, and counts as lost in ${formatDuration(Math.ceil((delayMs - downMs) / 1000))}`);
  }
  if (totals.running + totals.planned + totals.blocked > 0) {
    const [running, planned, blocked] = [totals.running, totals.planned, totals.blocked].map(formatNumber);
    const size = formatBytes(totals.bytes_left);
    lines.push(`Moves: ${running} running, ${planned} planned, ${blocked} blocked; ${size} to copy`);
  }
  const modeLine = h("span", null, badge(mode, mode === "on" ? "success" : "warning"), " ", prose(MODES[mode]));
  return [modeLine, ...[...lines, ...notes].map(sentence)];
}

/** @param {Healing} healing */
function moveTable({ moves, totals }) {
  const omitted = totals.running + totals.planned + totals.blocked - moves.length;
  return dataTable({
    label: "Replica moves",
    rows: moves,
    pageSize: 10,
    footer: omitted > 0 && `Not listed: ${formatCount(omitted, "move")}`,
    columns: [
      { title: "Topic", kind: "name", value: (move) => move.topic, cell: (move) => topicLink(move.topic) },
      { title: "Partition", kind: "number", value: (move) => move.partition },
      { title: "State", value: (move) => move.state },
      { title: "Reason", kind: "text", optional: true, value: (move) => move.reason_text },
      { title: "From", optional: true, cell: (move) => move.from.join(", ") },
      { title: "To", optional: true, cell: (move) => (move.state === "blocked" ? "–" : move.to.join(", ")) },
      { title: "Bytes left", kind: "number", optional: true, cell: (move) => formatBytes(move.bytes_left) },
      { title: "Time left", kind: "number", optional: true, cell: (move) => formatDuration(move.seconds_left) },
    ],
  });
}
