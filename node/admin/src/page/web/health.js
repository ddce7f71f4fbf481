/**
 * The overview's sections on the cluster's risks and on healing.
 * @module
 */

import { command } from "./command.js";
import { h } from "./dom.js";
import { bytes, counted, duration, number } from "./format.js";
import { prose, table } from "./parts.js";

/** The maximum number of problems, and of moves, on the page. The commands list more. */
const ROWS_MAX = 10;

/** @type {Record<string, string>} */
const HEALING_MODES = {
  on: "The controller restores lost redundancy.",
  advise: "The controller only reports what it would do. `highwater config set highwater.healing=on` lets it act.",
  off: "Healing is off.",
};

/** @param {string} text */
const sentence = (text) => prose(`${text[0].toUpperCase()}${text.slice(1)}${text.endsWith(".") ? "" : "."}`);

/**
 * Lists problems. Consecutive problems with the same remedy share one copy of it.
 * @param {{ label: string, problem: string, remedy: string }[]} problems
 */
function problemList(problems) {
  const items = problems.slice(0, ROWS_MAX).map(({ label, problem, remedy }, index, shown) =>
    h(
      "li",
      null,
      h("span", { class: label === "risk" ? "tag warn" : "tag bad" }, label),
      " ",
      sentence(problem),
      remedy !== shown[index + 1]?.remedy && h("p", { class: "quiet" }, prose(remedy)),
    ),
  );
  return h("ul", { class: "plain" }, items, problems.length > ROWS_MAX && h("li", { class: "quiet" }, `and ${problems.length - ROWS_MAX} more`));
}

/** @param {{ risks: any[] | null, findings: any[], unknown: string[], nodes_without_rack: number[] }} health */
export function healthSection({ risks, findings, unknown, nodes_without_rack: withoutRack }) {
  const problems = [
    ...findings.map((finding) => ({ ...finding, label: `node ${finding.node}` })),
    ...(risks ?? []).map((risk) => ({ ...risk, label: risk.failure === null ? "outage" : "risk" })),
  ];
  return h(
    "section",
    { id: "health" },
    h("h2", null, "Health"),
    risks?.length === 0 && h("p", null, h("span", { class: "tag good" }, "redundant"), " The cluster survives the loss of any one node."),
    problems.length > 0 && problemList(problems),
    unknown.map((text) => h("p", null, h("span", { class: "tag warn" }, "unknown"), " ", sentence(text))),
    withoutRack.length > 0 && h("p", { class: "quiet" }, `Nodes without a known rack: ${withoutRack.join(", ")}. The loss of a rack may stop more than is shown.`),
  );
}

/** @param {any} move */
function moveRow(move) {
  const unknown = move.state === "blocked" ? "–" : "unknown";
  return [
    `${move.topic}-${move.partition}`,
    move.state,
    move.reason_text,
    move.from.join(", "),
    move.state === "blocked" ? "–" : move.to.join(", "),
    move.bytes_left === null ? unknown : bytes(move.bytes_left),
    move.seconds_left === null ? unknown : duration(move.seconds_left),
  ];
}

/** @param {any} healing */
function healingStatus({ mode, delay_ms: delay, nodes, totals, moves, notes }) {
  const count = totals.running + totals.planned + totals.blocked;
  const shown = moves.slice(0, ROWS_MAX);
  const waiting = nodes.filter((/** @type {any} */ node) => mode !== "off" && node.down_ms !== null && node.down_ms < delay && !node.is_drained);
  return [
    h("p", null, h("span", { class: mode === "on" ? "tag good" : "tag warn" }, mode), " ", prose(HEALING_MODES[mode])),
    waiting.map((/** @type {any} */ node) => h("p", null, `Node ${node.id} is down, and counts as lost in ${duration(Math.ceil((delay - node.down_ms) / 1000))}.`)),
    count > 0 && h("p", null, `Moves: ${number(totals.running)} running, ${number(totals.planned)} planned, ${number(totals.blocked)} blocked. ${bytes(totals.bytes_left)} remain to be copied.`),
    notes.map((/** @type {string} */ note) => h("p", null, sentence(note))),
    shown.length > 0 && table(["Partition", "State", "Reason", "From", "To", "#Bytes left", "#Time left"], shown.map(moveRow)),
    count > shown.length && h("p", { class: "quiet" }, `Not shown: ${counted(count - shown.length, "move")}.`),
  ].flat();
}

/** @param {{ healing: any, healing_error: string | null }} health */
export function healingSection({ healing, healing_error: error }) {
  const content = healing ? healingStatus(healing) : h("p", { class: "quiet" }, sentence(`the status is unknown: ${error}`));
  return h("section", { id: "healing" }, h("h2", null, "Healing"), content, command("cluster", "healing"));
}
