/**
 * One group: its lag over time, why it rebalanced, and who owns which partition.
 * @module
 */

import { chart } from "./chart.js";
import { command } from "./command.js";
import { h, show } from "./dom.js";
import { duration, known, number, short, time } from "./format.js";
import { follow } from "./live.js";
import { behind, table } from "./parts.js";
import { renderShare } from "./share.js";
import { heldBy } from "./transactions.js";

/** @param {any} look */
function render(look) {
  const rebalances = [...look.rebalances].reverse().map((rebalance) => [time(rebalance.timestamp), rebalance.generation, rebalance.cause, rebalance.member]);
  const owned = (/** @type {string} */ member) =>
    look.partitions.filter((/** @type {any} */ p) => p.member === member).map((/** @type {any} */ p) => h("span", { class: "chip" }, `${p.topic}-${p.partition}`));
  const members = look.members.map((/** @type {any} */ member) => [
    h("span", { title: member.member }, member.instance ?? member.client),
    member.host.replace(/^\//, ""),
    member.partitions,
    h("span", { class: "chips" }, owned(member.member)),
  ]);
  const partitions = look.partitions.map((/** @type {any} */ p) => [
    h("a", { href: `#/topic/${encodeURIComponent(p.topic)}` }, `${p.topic}-${p.partition}`),
    number(p.committed_offset),
    number(p.high_watermark),
    known(p.lag),
    p.lag_seconds === null ? "unknown" : duration(p.lag_seconds),
    look.members.find((/** @type {any} */ m) => m.member === p.member)?.client ?? "–",
  ]);
  const more = look.partition_count - look.partitions.length;
  return [
    h("p", null, h("span", { class: look.state === "Stable" ? "tag good" : "tag" }, look.state), ` ${behind(look)}, coordinated by node ${look.coordinator}`),
    h(
      "section",
      { class: "charts" },
      chart("Time behind", look.history, [{ name: "now", at: 2 }], duration),
      chart("Records behind", look.history, [{ name: "now", at: 1 }], short),
    ),
    h(
      "section",
      { id: "rebalances" },
      h("h2", null, "Why it rebalanced"),
      rebalances.length > 0 ? table(["When", "#Generation", "Cause", "Member"], rebalances) : h("p", { class: "quiet" }, "Its coordinator remembers no rebalance."),
    ),
    h("section", { id: "members" }, h("h2", null, "Who owns what"), members.length > 0 ? table(["Member", "Host", "#Partitions", ""], members) : h("p", { class: "quiet" }, "It has no members now.")),
    h(
      "section",
      null,
      h("h2", null, "Partitions"),
      table(["Partition", "#Committed", "#High watermark", "#Records behind", "#Time behind", "Owner"], partitions),
      more > 0 && h("p", { class: "quiet" }, `These are the latest; ${number(more)} more are in the command's answer.`),
    ),
  ];
}

/** @type {import("./main.js").Open} */
export function openGroup(main, name) {
  const content = h("div");
  main.append(h("div", { class: "tools" }, h("h1", null, name)), content, command("group", "describe", name));
  return follow("group", { name }, (look) => show(content, [...heldBy(look), ...(look.share ? renderShare(look) : render(look))]), (why) => show(content, h("p", { class: "problem" }, why)));
}
