/**
 * What stands beside the drawing: a step in full, the way of a record, or the results of a search.
 * @module
 */

import { button, counted, element, shortened } from "./text.js";

/** @typedef {import("./model.js").Step} Step */
/** @typedef {import("./model.js").Way} Way */
/** @typedef {{goTo: (step: Step) => void, showRecord: (way: Way) => void}} PanelActions */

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
    element("p", "", element("b", "", step.lane.name), ` ${step.text}.`, step.mishap && ` This ${step.mishap}.`),
    step.trouble && element("p", "bad", step.trouble),
    ...(step.records.length > 0 ? recordList(step.records, actions) : []),
  ];
}

/**
 * @param {Way} way
 * @param {PanelActions} actions
 */
export function recordPanel(way, actions) {
  const { steps, visitsMax } = way.cluster;
  const stations = [
    { kind: "write", verb: "Written by", number: way.written, group: null },
    ...way.delivered.map(([number, group]) => ({ kind: "read", verb: "Delivered to", number, group })),
    ...way.committed.map(([number, group]) => ({ kind: "commit", verb: "Committed by", number, group })),
  ].sort((one, other) => one.number - other.number);
  const items = stations.map(({ kind, verb, number, group }) => {
    const step = steps[number - 1];
    const link = button("link", `step ${number}`, () => actions.goTo(step));
    const where = element("div", "quiet", link, group && ` · group ${shortened(group)}`);
    const mishap = step.mishap && element("div", "bad", `This ${step.mishap}.`);
    return element("li", kind, `${verb} `, element("b", "", shortened(step.lane.name)), where, mishap);
  });
  const field = (/** @type {string} */ name, /** @type {string | null} */ text) => [
    element("dt", "", name),
    element("dd", text === null ? "quiet" : "", text ?? "null"),
  ];
  const isCut = way.delivered.length >= visitsMax || way.committed.length >= visitsMax;
  const delivery = "Clients fetch ahead, so a service may not have seen each record that was delivered.";
  return [
    element("h2", "", way.name),
    element("dl", "", ...field("key", way.key), ...field("value", way.value)),
    way.isUncommitted && element("p", "bad", "Its transaction is not committed."),
    element("ol", "way", ...items),
    isCut && element("p", "quiet", "Later deliveries and commits are not listed."),
    element("p", "quiet", way.delivered.length > 0 ? delivery : "It was delivered to nobody."),
  ];
}

/**
 * @param {string} query
 * @param {import("./model.js").Cluster[]} clusters
 * @param {PanelActions} actions
 */
export function searchPanel(query, clusters, actions) {
  const wanted = query.toLowerCase();
  const has = (/** @type {(string | null)[]} */ texts) => texts.some((text) => text?.toLowerCase().includes(wanted));
  const records = clusters.flatMap((cluster) => cluster.records.filter((way) => has([way.name, way.key, way.value])));
  const steps = clusters.flatMap((cluster) => cluster.steps.filter((step) => has([step.text, step.mishap, step.lane.name])));
  const stepItem = (/** @type {Step} */ step) => {
    const link = button("link", `step ${step.number}`, () => actions.goTo(step));
    return element("li", "", link, shortened(` ${step.lane.name} ${step.text}`));
  };
  return [element("h2", "", `“${query}”`), ...recordList(records, actions), ...list(steps, "step", stepItem)];
}

/**
 * @param {Way[]} records
 * @param {PanelActions} actions
 */
function recordList(records, actions) {
  return list(records, "record", (way) => {
    const content = way.key === null ? ` ${way.value}` : ` ${way.key}: ${way.value}`;
    return element("li", "", button("link record", shortened(way.name), () => actions.showRecord(way)), shortened(content));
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
