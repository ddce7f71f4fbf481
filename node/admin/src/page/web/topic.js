/**
 * One topic: a grid of its partitions by node. It moves when another node takes over.
 * @module
 */

import { command } from "./command.js";
import { h, show } from "./dom.js";
import { bytes, counted, duration, number, short } from "./format.js";
import { List } from "./list.js";
import { follow } from "./live.js";
import { problem, staleness } from "./parts.js";
import { carriedBy } from "./schemas.js";
import { allSettings } from "./settings.js";
import { topicActions } from "./topic-actions.js";
import { RECORDS_COUNTED, reader } from "./topics.js";

const ROW_HEIGHT = 32;

/** What a node is to a partition, with words for who does not see the drawing. */
const PARTS = { leader: "leads", sync: "in sync", behind: "behind", none: "no replica" };

/**
 * @param {any} partition
 * @param {number} node
 * @returns {keyof typeof PARTS}
 */
function part(partition, node) {
  if (partition.leader === node) return "leader";
  if (partition.isr.includes(node)) return "sync";
  return partition.replicas.includes(node) ? "behind" : "none";
}

/** The columns of a topic that uses the object store. */
const STORE_HEADINGS = ["On disk", "In the store", "Size there", "Upload behind"];

/** @type {Record<string, string>} */
const STORE_USES = {
  tiering: "Old records move to the object store",
  backup: "The object store holds a backup",
  restoring: "The replicas download a backup from the object store",
};

/**
 * The offsets from `start` up to `end`, as the first and the last of them.
 * @param {number | bigint | null} start
 * @param {number | bigint | null} end
 */
function span(start, end) {
  return start !== null && end !== null && start < end ? `${number(start)} – ${number(BigInt(end) - 1n)}` : "none";
}

/** @param {number | null} seconds */
const lateness = (seconds) => (seconds === null ? "unknown" : duration(seconds));

/**
 * What a partition has on the disk and in the store, in the order of the headings.
 * @param {any} partition
 */
function storeCells({ object_store: store, high_watermark: end }) {
  if (store === undefined) return STORE_HEADINGS.map(() => "unknown");
  return [span(store.local_start_offset, end), span(store.store_start_offset, store.store_end_offset), bytes(store.store_bytes), lateness(store.upload_lag_seconds)];
}

/**
 * The same of the whole topic, in a sentence.
 * @param {any} store
 */
function storeSummary({ use, store_bytes: stored, upload_lag_bytes: waiting, upload_lag_seconds: seconds }) {
  let upload = `the upload is ${lateness(seconds)} and ${bytes(waiting)} behind`;
  if (waiting === null || seconds === null) upload = "how far the upload is behind is unknown";
  else if (Number(waiting) === 0) upload = "all is uploaded";
  return h("p", { id: "store" }, `${STORE_USES[use]}: ${bytes(stored)} there · ${upload}`);
}

/**
 * @param {any} partition
 * @param {any} look
 */
function row(partition, { nodes, object_store: store }) {
  const cells = nodes.map((/** @type {number} */ node) => {
    const is = part(partition, node);
    const title = `partition ${partition.partition}, node ${node}: ${PARTS[is]}`;
    return h("span", { role: "cell", class: `cell ${is}`, title, "aria-label": PARTS[is], "data-node": node });
  });
  return h(
    "div",
    { class: partition.leader === null ? "row partitions offline" : "row partitions", role: "row" },
    h("span", { role: "rowheader", class: "number" }, partition.partition),
    h("span", { class: "cells" }, cells),
    h("span", { role: "cell", class: "number" }, number(partition.high_watermark)),
    h("span", { role: "cell", class: "number narrow" }, bytes(partition.bytes)),
    store && storeCells(partition).map((text) => h("span", { role: "cell", class: "number store" }, text)),
    h("span", { role: "cell", class: "number narrow" }, partition.leader === null ? "nobody leads" : `epoch ${partition.leader_epoch}`),
  );
}

/**
 * The topic in a line, without what is unknown or not this person's to see.
 * @param {any} look
 */
function facts(look) {
  const records = look.records !== null && counted(look.records, "record");
  const size = look.bytes !== null && `${bytes(look.bytes)}${look.object_store ? " on disk" : ""}`;
  return [records, `${short(look.records_per_second)} records/s`, size, counted(look.total, "partition")].filter(Boolean).join(" · ");
}

/** @type {import("./main.js").Open} */
export function openTopic(main, name) {
  let stop = () => {};
  const summary = h("div", { class: "summary" });
  const details = h("div");
  let isFirstLook = true;
  const heading = h("div", { class: "row partitions heading", role: "row" });
  const list = new List(ROW_HEIGHT, (from, count) => {
    stop();
    stop = follow("topic", { name, from, count }, onLook, (why) => show(summary, problem(why)));
  });
  const grid = h("div", { class: "sheet", id: "grid", role: "table" }, heading, list.element);
  const onLook = (/** @type {any} */ look) => {
    if (isFirstLook) details.append(look.may.describe_configs ? allSettings(name) : "", look.may.read ? carriedBy(name) : "");
    isFirstLook = false;
    const settings = Object.entries(look.settings).map(([key, value]) => h("span", { class: "chip" }, `${key}=${value}`));
    show(
      summary,
      staleness(look),
      h("p", { title: RECORDS_COUNTED }, facts(look)),
      look.object_store && storeSummary(look.object_store),
      h("p", { class: "chips" }, look.groups.length > 0 ? look.groups.map(reader) : h("span", { class: "quiet" }, "No group has read it.")),
      look.settings["errors.deadletterqueue.group.enable"] === "true" && h("p", null, h("a", { href: `#/letters/${encodeURIComponent(name)}` }, "Its dead-letter records"), ", with where they come from and why."),
      look.may.describe_configs && h("p", { class: "chips" }, settings.length > 0 ? settings : h("span", { class: "quiet" }, "It has the settings of its brokers.")),
    );
    show(
      heading,
      h("span", { role: "columnheader", class: "number" }, "Partition"),
      h("span", { class: "cells" }, look.nodes.map((/** @type {number} */ node) => h("span", { role: "columnheader", class: "cell name", title: `node ${node}` }, node))),
      h("span", { role: "columnheader", class: "number" }, "High watermark"),
      h("span", { role: "columnheader", class: "number narrow" }, "Size"),
      look.object_store && STORE_HEADINGS.map((text) => h("span", { role: "columnheader", class: "number store" }, text)),
      h("span", { role: "columnheader", class: "number narrow" }, "Leader"),
    );
    grid.classList.toggle("stored", look.object_store !== undefined);
    // Who led when the node last heard of it says little of now.
    list.element.classList.toggle("stale", look.stale_seconds !== null);
    list.fill(look.total, look.from, look.partitions.map((/** @type {any} */ partition) => row(partition, look)));
  };
  const legend = Object.entries(PARTS).map(([is, text]) => h("span", { class: "legend" }, h("span", { class: `cell ${is}` }), ` ${text}`));
  main.append(
    h("div", { class: "tools" }, h("h1", null, name), h("a", { class: "button", href: `#/messages?topic=${encodeURIComponent(name)}` }, "Messages"), topicActions(name)),
    summary,
    details,
    h("p", { class: "legends" }, h("span", { class: "quiet" }, "Nodes: "), legend),
    grid,
    command("topic", "describe", name),
  );
  list.begin();
  return () => stop();
}
