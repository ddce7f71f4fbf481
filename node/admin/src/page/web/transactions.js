/**
 * The open transactions, the oldest first, and what they hold up.
 * @module
 */

import { about, command } from "./command.js";
import { h, show } from "./dom.js";
import { duration, number } from "./format.js";
import { follow } from "./live.js";
import { figure, table } from "./parts.js";

/** So many partitions of one transaction are named. */
const NAMED_MAX = 12;

/**
 * @param {any} transaction
 * @param {any[]} holds
 */
function row(transaction, holds) {
  const own = holds.filter((hold) => hold.producer_id === transaction.producer_id);
  const named = transaction.partitions.slice(0, NAMED_MAX).map((/** @type {any} */ p) => h("a", { class: "chip", href: `#/topic/${encodeURIComponent(p.topic)}` }, `${p.topic}-${p.partition}`));
  const more = transaction.partitions.length - named.length;
  return [
    transaction.transactional_id,
    h("span", { class: "tag" }, transaction.state),
    duration(transaction.open_seconds),
    duration(transaction.timeout_ms / 1000),
    own.length > 0 ? number(own.reduce((sum, hold) => sum + Number(hold.held_offsets), 0)) : "–",
    transaction.client ?? "unknown",
    h("span", { class: "chips" }, named, more > 0 && `and ${number(more)} more`),
  ];
}

/** @param {{ total: number, transactions: any[], holds: any[] }} look */
function render({ total, transactions, holds }) {
  // The user may read these partitions, and may not describe the transactional ids.
  const nameless = holds
    .filter((hold) => !transactions.some((transaction) => transaction.producer_id === hold.producer_id))
    .map((hold) => h("p", { class: "late" }, `An open transaction of producer ${hold.producer_id} holds up ${hold.topic}-${hold.partition} at offset ${number(hold.first_offset)}.`));
  const none = about.user ? "No transactional id that you may describe has an open transaction." : "No coordinator has an open transaction.";
  if (total === 0) return [h("p", { class: "quiet" }, none), ...nameless];
  const headings = ["Transactional id", "State", "#Open for", "#Time-out", "#Offsets held up", "Client", "Partitions that wait"];
  return [
    h("section", { class: "figures" }, figure("Open", number(total)), figure("Oldest", duration(transactions[0].open_seconds))),
    h("section", { id: "transactions" }, h("h2", null, "Oldest first"), table(headings, transactions.map((transaction) => row(transaction, holds)))),
    total > transactions.length && h("p", { class: "quiet" }, "These are the oldest; the command lists all."),
    ...nameless,
  ];
}

/**
 * Says at which open transactions a group stops.
 * @param {{ held_by: any[] }} group
 */
export function heldBy({ held_by: held }) {
  return held.slice(0, NAMED_MAX).map((by) => {
    const cause = by.transactional_id === null ? `producer ${by.producer_id} has an open transaction` : `transaction ${by.transactional_id} has been open for ${duration(by.open_seconds)}`;
    return h("p", { class: "late" }, `With read_committed it stops at offset ${number(by.first_offset)} of ${by.topic}-${by.partition}: `, h("a", { href: "#/transactions" }, cause));
  });
}

/** @type {import("./main.js").Open} */
export function openTransactions(main) {
  const content = h("div");
  main.append(h("div", { class: "tools" }, h("h1", null, "Transactions")), content, command("txn", "list"));
  return follow("transactions", {}, (look) => show(content, render(look)), (why) => show(content, h("p", { class: "problem" }, why)));
}
