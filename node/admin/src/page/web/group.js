/**
 * One group: its lag over time, why it rebalanced, and who owns which partition.
 * @module
 */

import { chart } from "./chart.js";
import { command } from "./command.js";
import { h, show } from "./dom.js";
import { duration, known, number, short, time } from "./format.js";
import { groupActions } from "./group-actions.js";
import { follow } from "./live.js";
import { behind, problem, table } from "./parts.js";
import { renderShare } from "./share.js";
import { heldBy } from "./transactions.js";

/** @param {any} look */
function changes(look) {
  const rows = [...look.rebalances].reverse().map((it) => [time(it.timestamp), it.generation, it.cause, it.member, it.seconds === null ? "unknown" : duration(it.seconds)]);
  return h(
    "section",
    { id: "rebalances" },
    h("h2", null, "Why it rebalanced"),
    rows.length > 0 ? table(["When", "#Generation", "Cause", "Member", "#Took"], rows) : h("p", { class: "quiet" }, "Its coordinator remembers no rebalance."),
  );
}

/** @param {any} look */
function render(look) {
  const name = (/** @type {string} */ member) => look.members.find((/** @type {any} */ m) => m.member === member)?.name ?? "–";
  const owned = (/** @type {string} */ member) =>
    look.partitions.filter((/** @type {any} */ p) => p.member === member).map((/** @type {any} */ p) => h("span", { class: "chip" }, `${p.topic}-${p.partition}`));
  const members = look.members.map((/** @type {any} */ member) => [
    h("span", { title: member.member }, member.name),
    member.host.replace(/^\//, ""),
    (member.target_partitions ?? member.partitions) === member.partitions ? member.partitions : `${member.partitions} → ${member.target_partitions}`,
    h("span", { class: "chips" }, owned(member.member)),
  ]);
  const partitions = look.partitions.map((/** @type {any} */ p) => [
    h("a", { href: `#/topic/${encodeURIComponent(p.topic)}` }, `${p.topic}-${p.partition}`),
    number(p.committed_offset),
    number(p.high_watermark),
    known(p.lag),
    p.lag_seconds === null ? "unknown" : duration(p.lag_seconds),
    (p.target_member ?? p.member) === p.member ? name(p.member) : `${name(p.member)} → ${name(p.target_member)}`,
  ]);
  const more = look.partition_count - look.partitions.length;
  return [
    h("p", null, h("span", { class: look.state === "Stable" ? "tag good" : "tag" }, look.state), ` ${behind(look)}, coordinated by node ${look.coordinator}`),
    ...look.waits_for.map((/** @type {string} */ sentence) => h("p", { class: "problem" }, sentence)),
    h(
      "section",
      { class: "charts" },
      chart("Time behind", look.history, [{ name: "now", at: 2 }], duration),
      chart("Consumer lag in records", look.history, [{ name: "now", at: 1 }], short),
    ),
    changes(look),
    h("section", { id: "members" }, h("h2", null, "Who owns what"), members.length > 0 ? table(["Member", "Host", "#Partitions", ""], members) : h("p", { class: "quiet" }, "It has no members now.")),
    h(
      "section",
      null,
      h("h2", null, "Partitions"),
      table(["Partition", "#Committed", "#High watermark", "#Lag", "#Time behind", "Owner"], partitions),
      more > 0 && h("p", { class: "quiet" }, `These are the latest; ${number(more)} more are in the command's answer.`),
    ),
  ];
}

/** @type {import("./main.js").Open} */
export function openGroup(main, name) {
  const content = h("div");
  /** @type {Set<string>} */
  let topics = new Set();
  const onLook = (/** @type {any} */ look) => {
    topics = new Set(look.partitions.map((/** @type {any} */ partition) => partition.topic));
    show(content, [...heldBy(look), ...(look.share ? [...renderShare(look), changes(look)] : render(look))]);
  };
  main.append(h("div", { class: "tools" }, h("h1", null, name), groupActions(name, () => [...topics])), content, command("group", "describe", name));
  return follow("group", { name }, onLook, (why) => show(content, problem(why)));
}
