/**
 * Explains why a group is behind. Each notice states an observed fact and links to the evidence.
 * @module
 */

import { h } from "../lib/dom.js";
import { formatCount, formatDuration, formatNumber } from "../lib/format.js";
import { topicUrl } from "../lib/links.js";
import { callout, prose } from "../ui/components.js";

const TRANSACTIONS_MAX = 12;
/** A time lag below this is normal between two commits. */
const NOTABLE_LAG_SECONDS = 30;
const REBALANCE_WINDOW_MS = 5 * 60 * 1000;
const FREQUENT_REBALANCES = 5;

/** @param {any} group */
export function lagCauses(group) {
  return [
    ...group.waits_for.map((/** @type {string} */ reason) => callout("danger", prose(reason))),
    ...group.held_by.slice(0, TRANSACTIONS_MAX).map(openTransaction),
    group.lag > 0 && backlog(group),
    group.lag > 0 && frequentRebalances(group),
  ];
}

/**
 * The URL of the records that the group reads next in a partition.
 * @param {any} partition
 */
export function nextRecordsUrl({ topic, partition, committed_offset: offset }) {
  return topicUrl(topic, { partition, from: offset ?? "earliest" });
}

/** @param {any} blocker */
function openTransaction(blocker) {
  const cause =
    blocker.transactional_id === null
      ? `producer ${blocker.producer_id} has an open transaction`
      : `transaction ${blocker.transactional_id} has been open for ${formatDuration(blocker.open_seconds)}`;
  const position = `offset ${formatNumber(blocker.first_offset)} of ${blocker.topic}-${blocker.partition}`;
  const link = h("a", { href: "#/transactions" }, cause);
  return callout("warning", prose(`Consumers with \`read_committed\` stop at ${position}: `), link);
}

/** @param {{ members: any[], partitions: any[], lag_seconds: number, share?: object }} group */
function backlog({ members, partitions, lag_seconds: seconds, share }) {
  const [worst] = partitions.toSorted((left, right) => Number(right.lag) - Number(left.lag));
  if (!worst || (members.length > 0 && seconds < NOTABLE_LAG_SECONDS)) return null;
  const headline =
    members.length === 0
      ? "The group has no members. Check that its consumers are running."
      : `The oldest unprocessed record is ${formatDuration(seconds)} old.`;
  const owner = members.find(({ member }) => member === worst.member);
  const detail = [
    `Partition ${worst.partition} of ${worst.topic} has the highest lag, ${formatCount(worst.lag, "record")}`,
    members.length > 0 && !share && `, and is assigned to ${owner?.name ?? "no member"}`,
    ". ",
    h("a", { href: nextRecordsUrl(worst) }, "View its next records"),
  ];
  return callout("warning", h("strong", null, headline), h("p", null, detail));
}

/** @param {{ rebalances: any[] }} group */
function frequentRebalances({ rebalances }) {
  const recent = rebalances.filter(({ timestamp }) => Date.now() - timestamp < REBALANCE_WINDOW_MS);
  const count = new Set(recent.map(({ generation }) => generation)).size;
  const text = `The group rebalanced ${count} times in the last five minutes. See the causes under Rebalances.`;
  return count >= FREQUENT_REBALANCES && callout("warning", text);
}
