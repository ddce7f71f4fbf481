/**
 * The mirrors: how far each topic is behind its source, and what needs the operator.
 * @module
 */

import { command } from "./command.js";
import { h, show } from "./dom.js";
import { counted, duration, known, number, time } from "./format.js";
import { follow } from "./live.js";
import { figure, problem, table } from "./parts.js";

/** @type {Record<string, string>} */
const KINDS = { copying: "good", promoted: "good", stopped: "bad", waiting: "bad", unknown: "warn", paused: "warn" };

/** @param {{ state: string }} it */
const takesWrites = ({ state }) => state === "promoted" || state === "failed-over";

/**
 * The lag in records and in time. A promoted topic has none.
 * @param {any} it a mirror or a topic
 */
function lag(it) {
  if (takesWrites(it)) return ["–", "–"];
  return [known(it.lag_records), it.lag_ms === null ? "unknown" : duration(Number(it.lag_ms) / 1000)];
}

/**
 * What stops, waits or is lost in a topic, in sentences. Partitions with the same trouble share one.
 * @param {any} topic
 */
function remarks(topic) {
  /** @type {Map<string, number[]>} */
  const said = new Map();
  for (const { partition, stop, missed, last_missed: last } of topic.partitions) {
    const sentences = [stop && `stopped: ${stop.message}`, last && `missed ${counted(missed, "offset")}, lately ${last[0]} to ${last[1]}, which the source deleted first`];
    for (const sentence of sentences.filter(Boolean)) said.set(sentence, [...(said.get(sentence) ?? []), partition]);
  }
  const found = [...said].map(([sentence, partitions]) => `${topic.name}, ${partitions.length === 1 ? "partition" : "partitions"} ${partitions.join(", ")}: ${sentence}`);
  if (topic.source_grown > 0) found.push(`${topic.name} has ${counted(topic.source_grown, "offset")} at the source that came too late to be copied. Check that no producer still writes there.`);
  return found;
}

/**
 * One sentence for each reason for which partitions wait.
 * @param {any} mirror
 */
function waits(mirror) {
  /** @type {Map<string, number>} */
  const since = new Map();
  for (const { trouble } of mirror.topics.flatMap((/** @type {any} */ topic) => topic.partitions)) {
    if (trouble) since.set(trouble.why, Math.min(trouble.since_ms, since.get(trouble.why) ?? Infinity));
  }
  const found = [...since].map(([why, ms]) => `Partitions wait since ${time(ms)}: ${why}`);
  if (mirror.trouble) found.unshift(`The source cannot be read since ${time(mirror.trouble.since_ms)}: ${mirror.trouble.why}`);
  return found;
}

/**
 * @param {string} title
 * @param {string[]} names
 * @param {number} count
 */
function groups(title, names, count) {
  const links = names.map((name) => h("a", { class: "chip", href: `#/group/${encodeURIComponent(name)}` }, name));
  return count > 0 && h("p", null, `${title}: `, h("span", { class: "chips" }, links, count > names.length && `and ${number(count - names.length)} more`));
}

/** @param {any} topic */
function row(topic) {
  return [h("a", { href: `#/topic/${encodeURIComponent(topic.name)}` }, topic.name), h("span", { class: `tag ${KINDS[topic.state] ?? ""}` }, topic.state), ...lag(topic)];
}

/** @param {any} mirror */
function section(mirror) {
  const [records, behind] = lag(mirror);
  const synced = mirror.synced_at_ms === null ? "not yet" : `${duration((mirror.now_ms - mirror.synced_at_ms) / 1000)} ago`;
  const problems = [...waits(mirror), ...mirror.topics.flatMap(remarks)];
  return h(
    "section",
    { "data-key": mirror.name },
    h("h2", null, mirror.name, " ", h("span", { class: "quiet" }, `of ${mirror.source}`)),
    h("div", { class: "figures" }, figure("State", mirror.state, KINDS[mirror.state]), figure("Topics", number(mirror.topic_count)), figure("Lag in records", records), figure("Behind", behind), figure("Offsets of groups copied", synced)),
    problems.map((sentence) => h("p", { class: "problem" }, sentence)),
    mirror.notes.map((/** @type {string} */ note) => h("p", { class: "late" }, note)),
    mirror.topic_count === 0 ? h("p", { class: "quiet" }, `It has no topic yet. Its pattern is ${mirror.topics_pattern}`) : table(["Topic", "State", "#Lag in records", "#Behind"], mirror.topics.map(row)),
    mirror.topic_count > mirror.topics.length && h("p", { class: "quiet" }, "These need the most attention; the command lists all."),
    groups("Groups that follow the source", mirror.copied_groups, mirror.copied_group_count),
    groups("Groups that have moved here", mirror.moved_groups, mirror.moved_group_count),
  );
}

/** @param {{ mirrors: any[] }} look */
function render({ mirrors }) {
  if (mirrors.length > 0) return mirrors.map(section);
  return h("p", { class: "quiet" }, "This cluster has no mirror. ", h("code", null, "highwater mirror create NAME --from HOST:PORT"), " starts a live copy of another cluster.");
}

/** @type {import("./main.js").Open} */
export function openMirrors(main) {
  const content = h("div");
  main.append(h("div", { class: "tools" }, h("h1", null, "Mirrors")), content, command("mirror", "status"));
  return follow("mirrors", {}, (look) => show(content, render(look)), (why) => show(content, problem(why)));
}
