/**
 * The side panel: a step's details, a record's history, or search results.
 * @module
 */

import { button, counted, element, shortened } from "./text.js";

/** @typedef {import("./model.js").Step} Step */
/** @typedef {import("./model.js").RecordHistory} RecordHistory */
/** @typedef {{goTo: (step: Step) => void, showRecord: (record: RecordHistory) => void}} PanelActions */

const LISTED_MAX = 100;

/**
 * @param {Step} step
 * @param {PanelActions} actions
 */
export function stepPanel(step, actions) {
  const to = step.node ? `${step.request} to ${step.node.name}, ` : "";
  return [
    element("h2", "", `Step ${step.number}`),
    element("p", "quiet", `${to}after ${(step.ms / 1000).toFixed(3)} s`),
    element("p", "", element("b", "", step.lane.name), ` ${step.text}.`, step.disruption && ` This ${step.disruption}.`),
    step.fault && element("p", "bad", step.fault),
    ...(step.records.length > 0 ? recordList(step.records, actions) : []),
  ];
}

/**
 * @param {RecordHistory} record
 * @param {PanelActions} actions
 */
export function recordPanel(record, actions) {
  const { steps, eventsMax } = record.cluster;
  const events = [
    { kind: "write", verb: "Written by", number: record.written, group: null },
    ...record.delivered.map(([number, group]) => ({ kind: "read", verb: "Delivered to", number, group })),
    ...record.committed.map(([number, group]) => ({ kind: "commit", verb: "Committed by", number, group })),
  ].sort((one, other) => one.number - other.number);
  const items = events.map(({ kind, verb, number, group }) => {
    const step = steps[number - 1];
    const link = button("link", `step ${number}`, () => actions.goTo(step));
    const where = element("div", "quiet", link, group && ` · group ${shortened(group)}`);
    const disruption = step.disruption && element("div", "bad", `This ${step.disruption}.`);
    return element("li", kind, `${verb} `, element("b", "", shortened(step.lane.name)), where, disruption);
  });
  const field = (/** @type {string} */ name, /** @type {string | null} */ text) => [
    element("dt", "", name),
    element("dd", text === null ? "quiet" : "", text ?? "null"),
  ];
  const isTruncated = record.delivered.length >= eventsMax || record.committed.length >= eventsMax;
  const delivery = "Clients fetch ahead, so a service may not have seen each record that was delivered.";
  return [
    element("h2", "", record.name),
    element("dl", "", ...field("key", record.key), ...field("value", record.value)),
    record.isUncommitted && element("p", "bad", "Its transaction is not committed."),
    element("ol", "history", ...items),
    isTruncated && element("p", "quiet", "Later deliveries and commits are not listed."),
    element("p", "quiet", record.delivered.length > 0 ? delivery : "No recorded fetch returned it."),
  ];
}

/**
 * @param {string} query
 * @param {import("./model.js").Cluster[]} clusters
 * @param {PanelActions} actions
 */
export function searchPanel(query, clusters, actions) {
  const needle = query.toLowerCase();
  const has = (/** @type {(string | null)[]} */ texts) => texts.some((text) => text?.toLowerCase().includes(needle));
  const records = clusters.flatMap((cluster) => cluster.records.filter((record) => has([record.name, record.key, record.value])));
  const steps = clusters.flatMap((cluster) => cluster.steps.filter((step) => has([step.text, step.disruption, step.lane.name])));
  const stepItem = (/** @type {Step} */ step) => {
    const link = button("link", `step ${step.number}`, () => actions.goTo(step));
    return element("li", "", link, shortened(` ${step.lane.name} ${step.text}`));
  };
  return [element("h2", "", `“${query}”`), ...recordList(records, actions), ...list(steps, "step", stepItem)];
}

/**
 * @param {RecordHistory[]} records
 * @param {PanelActions} actions
 */
function recordList(records, actions) {
  return list(records, "record", (record) => {
    const content = record.key === null ? ` ${record.value}` : ` ${record.key}: ${record.value}`;
    return element("li", "", button("link record", shortened(record.name), () => actions.showRecord(record)), shortened(content));
  });
}

/**
 * @template T
 * @param {T[]} all
 * @param {string} noun
 * @param {(one: T) => HTMLElement} item
 */
function list(all, noun, item) {
  const more = all.length > LISTED_MAX ? `, of which the first ${LISTED_MAX} are listed` : "";
  return [element("h3", "", counted(all.length, noun) + more), element("ul", "found", ...all.slice(0, LISTED_MAX).map(item))];
}
