/**
 * Mirrors: the lag of each topic behind its source, and the errors that need an operator.
 * @module
 */

import { h } from "../lib/dom.js";
import { formatCount, formatDuration, formatNumber, formatOrUnknown, formatTime } from "../lib/format.js";
import { groupUrl, topicLink } from "../lib/links.js";
import { command } from "../ui/command.js";
import { badge, callout, chips, definitionList, pageHeader, prose, section, stat, stats } from "../ui/components.js";
import { emptyState, renderLive } from "../ui/states.js";
import { dataTable } from "../ui/table.js";
import { formatTimeLag } from "./lag.js";

/** @type {Record<string, import("../ui/components.js").Tone>} */
const STATE_TONES = {
  copying: "success",
  promoted: "success",
  paused: "warning",
  unknown: "warning",
  stopped: "danger",
  waiting: "danger",
};

/** In these states a topic accepts writes and no longer follows the source, so it has no lag. */
const WRITABLE_STATES = ["promoted", "failed-over"];

/** @type {import("../ui/table.js").Column[]} */
const COLUMNS = [
  { title: "Topic", kind: "name", value: (topic) => topic.name, cell: (topic) => topicLink(topic.name) },
  { title: "State", value: (topic) => topic.state, cell: (topic) => badge(topic.state, STATE_TONES[topic.state]) },
  { title: "Lag", kind: "number", value: (topic) => topic.lag_records, cell: recordLag },
  { title: "Time lag", kind: "number", optional: true, value: (topic) => topic.lag_ms, cell: timeLag },
];

/** @type {import("../shell/routes.js").OpenView} */
export function openMirrors(container) {
  const content = h("div", { id: "mirrors", class: "stack" });
  container.append(pageHeader({ title: "Mirrors" }), content, command("mirror", "status"));
  const hint = "A mirror replicates another cluster. Start one with `highwater mirror create NAME --from HOST:PORT`.";
  return renderLive(content, "mirrors", {}, ({ mirrors }) =>
    mirrors.length > 0 ? mirrors.map(mirrorSection) : emptyState("No mirrors", hint),
  );
}

/** @param {any} mirror */
function mirrorSection(mirror) {
  const syncAge = mirror.synced_at_ms !== null && `${formatDuration((mirror.now_ms - mirror.synced_at_ms) / 1000)} ago`;
  return section(
    { title: mirror.name, description: `Source: ${mirror.source}` },
    [...sourceErrors(mirror), ...mirror.topics.flatMap(topicErrors)].map((text) => callout("danger", prose(text))),
    mirror.notes.map((/** @type {string} */ note) => callout("warning", prose(note))),
    stats(
      stat("State", mirror.state, STATE_TONES[mirror.state]),
      stat("Topics", formatNumber(mirror.topic_count)),
      stat("Lag in records", recordLag(mirror)),
      stat("Time lag", timeLag(mirror)),
      stat("Group offsets synced", syncAge || "not yet"),
    ),
    dataTable({
      label: `Topics of mirror ${mirror.name}`,
      columns: COLUMNS,
      rows: mirror.topics,
      rowKey: (topic) => topic.name,
      filter: "Filter topics",
      footer: mirror.topic_count > mirror.topics.length && "These need the most attention. The command below lists all.",
      empty: emptyState("No topics yet", `The mirror copies the topics that match \`${mirror.topics_pattern}\`.`),
    }),
    definitionList([
      groupEntry("Groups that follow the source", mirror.copied_groups, mirror.copied_group_count),
      groupEntry("Groups moved to this cluster", mirror.moved_groups, mirror.moved_group_count),
    ]),
  );
}

/** @param {any} status of a mirror or a topic */
function recordLag({ state, lag_records: records }) {
  return WRITABLE_STATES.includes(state) ? "–" : formatOrUnknown(records);
}

/** @param {any} status of a mirror or a topic */
function timeLag({ state, lag_ms: ms }) {
  return WRITABLE_STATES.includes(state) ? "–" : formatTimeLag(ms === null ? null : Number(ms) / 1000);
}

/**
 * Returns one message for each reason that keeps partitions waiting.
 * @param {{ topics: any[], trouble: any }} mirror
 */
function sourceErrors({ topics, trouble: error }) {
  /** @type {Map<string, number>} */
  const startByReason = new Map();
  for (const { trouble: fault } of topics.flatMap((topic) => topic.partitions)) {
    if (fault) startByReason.set(fault.why, Math.min(fault.since_ms, startByReason.get(fault.why) ?? Infinity));
  }
  const messages = [...startByReason].map(([reason, ms]) => `Partitions have waited since ${formatTime(ms)}: ${reason}`);
  if (error) messages.unshift(`The source has been unreadable since ${formatTime(error.since_ms)}: ${error.why}`);
  return messages;
}

/**
 * Describes stopped partitions and missed records. Partitions with the same error share a message.
 * @param {any} topic
 */
function topicErrors(topic) {
  /** @type {Map<string, number[]>} */
  const partitionsByError = new Map();
  for (const { partition, stop, missed, last_missed: range } of topic.partitions) {
    const errors = [
      stop && `stopped: ${stop.message}`,
      range && `missed ${formatCount(missed, "offset")} that the source deleted, most recently ${range[0]} to ${range[1]}`,
    ].filter(Boolean);
    for (const error of errors) partitionsByError.set(error, [...(partitionsByError.get(error) ?? []), partition]);
  }
  const messages = [...partitionsByError].map(
    ([error, indexes]) => `${topic.name}, partition${indexes.length === 1 ? "" : "s"} ${indexes.join(", ")}: ${error}`,
  );
  if (topic.source_grown > 0) {
    const growth = `${topic.name} grew by ${formatCount(topic.source_grown, "offset")} at the source after copying ended.`;
    messages.push(`${growth} Check that no producer still writes to the source.`);
  }
  return messages;
}

/**
 * @param {string} term
 * @param {string[]} groups
 * @param {number} total
 */
function groupEntry(term, groups, total) {
  return total > 0 && [term, chips(groups.map((group) => h("a", { class: "chip", href: groupUrl(group) }, group)), total)];
}
