/**
 * A share group: what its members have, what is tried again, and what was given up.
 * @module
 */

import { chart } from "./chart.js";
import { h, svg } from "./dom.js";
import { duration, known, number, short } from "./format.js";
import { behind, figure, table } from "./parts.js";

/**
 * How many records were tried how often, as bars.
 * @param {Record<string, number>} attempts
 */
function histogram(attempts) {
  const most = Math.max(...Object.values(attempts).map(Number));
  const bar = (/** @type {number} */ records) =>
    svg("svg", { viewBox: "0 0 100 1", preserveAspectRatio: "none", class: "bar", "aria-hidden": "true" }, svg("rect", { width: (Number(records) / most) * 100, height: 1 }));
  const rows = Object.entries(attempts).map(([times, records]) => [times === "1" ? "once" : `${times} times`, number(records), bar(records)]);
  return table(["Tried", "#Records", ""], rows);
}

/** @param {any} look */
function deadLetters({ group, share }) {
  if (share.dead_letter_topic_unknown) return h("p", { class: "quiet" }, `Whether it has a dead-letter queue is unknown: ${share.dead_letter_topic_unknown}`);
  if (share.dead_letter_topic === null) {
    return h("p", { class: "quiet" }, "It has no dead-letter queue: records that it gives up are gone. The setting errors.deadletterqueue.topic.name changes that.");
  }
  const href = `#/letters/${encodeURIComponent(share.dead_letter_topic)}?${new URLSearchParams({ group })}`;
  return h("p", null, h("a", { class: "button", href, id: "letters" }, "See the dead-letter records"), h("span", { class: "quiet" }, ` in ${share.dead_letter_topic}`));
}

/** @param {any} look */
export function renderShare(look) {
  const { share } = look;
  const members = look.members.map((/** @type {any} */ member) => [h("span", { title: member.member }, member.name), member.host.replace(/^\//, ""), member.partitions]);
  const partitions = look.partitions.map((/** @type {any} */ p) => [
    h("a", { href: `#/topic/${encodeURIComponent(p.topic)}` }, `${p.topic}-${p.partition}`),
    number(p.committed_offset),
    known(p.lag),
    p.lag_seconds === null ? "unknown" : duration(p.lag_seconds),
    number(p.share.in_flight),
    duration(p.share.in_flight_seconds),
    number(p.share.retrying),
    duration(p.share.next_retry_seconds),
  ]);
  const more = look.partition_count - look.partitions.length;
  const dead = share.dead_letters;
  return [
    h("p", null, h("span", { class: look.state === "Stable" ? "tag good" : "tag" }, look.state), ` ${behind(look)}, coordinated by node ${look.coordinator}`),
    share.paused_seconds !== null && h("p", { class: "problem" }, `It gave up too many records, and gets no more of them for ${duration(share.paused_seconds)}.`),
    share.letters_due > 0 && h("p", { class: "problem" }, `${number(share.letters_due)} records are given up, and their dead-letter records are not stored yet. The log of the broker says why.`),
    h(
      "section",
      { class: "figures", id: "work" },
      figure("In flight", number(share.in_flight)),
      figure("Oldest in flight", duration(share.in_flight_seconds)),
      figure("Waiting to retry", number(share.retrying)),
      figure("Next retry in", duration(share.next_retry_seconds)),
      figure("Dead letters", number(dead), dead > 0 ? "bad" : ""),
    ),
    deadLetters(look),
    h(
      "section",
      { class: "charts" },
      chart("Time behind", look.history, [{ name: "now", at: 2 }], duration),
      chart("Consumer lag in records", look.history, [{ name: "now", at: 1 }], short),
    ),
    h(
      "section",
      { id: "attempts" },
      h("h2", null, "Unfinished records by attempts"),
      Object.keys(share.attempts).length > 0 ? histogram(share.attempts) : h("p", { class: "quiet" }, "No unfinished record was tried yet."),
    ),
    h("section", { id: "members" }, h("h2", null, "Members"), members.length > 0 ? table(["Member", "Host", "#Partitions"], members) : h("p", { class: "quiet" }, "It has no members now: nobody works.")),
    h(
      "section",
      { id: "partitions" },
      h("h2", null, "Partitions"),
      table(["Partition", "#Done below", "#Lag", "#Time behind", "#In flight", "#Oldest", "#Retrying", "#Next retry"], partitions),
      more > 0 && h("p", { class: "quiet" }, `These are the latest; ${number(more)} more are in the command's answer.`),
    ),
  ];
}
