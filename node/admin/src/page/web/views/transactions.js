/**
 * Open transactions, oldest first, and the partitions that they block.
 * @module
 */

import { h } from "../lib/dom.js";
import { formatDuration, formatNumber, trimZeros } from "../lib/format.js";
import { topicUrl } from "../lib/links.js";
import { session } from "../lib/session.js";
import { command } from "../ui/command.js";
import { badge, callout, chips, pageHeader, prose, stat, stats } from "../ui/components.js";
import { emptyState, renderLive } from "../ui/states.js";
import { dataTable } from "../ui/table.js";

const PARTITIONS_MAX = 12;

/** @type {import("../ui/table.js").Column[]} */
const COLUMNS = [
  { title: "Transactional ID", kind: "name", value: (row) => row.transactional_id },
  { title: "State", value: (row) => row.state, cell: (row) => badge(row.state, "info") },
  { title: "Open for", kind: "number", value: (row) => row.open_seconds, cell: (row) => formatDuration(row.open_seconds) },
  {
    title: "Timeout",
    kind: "number",
    optional: true,
    value: (row) => row.timeout_ms,
    cell: (row) => trimZeros(formatDuration(row.timeout_ms / 1000)),
  },
  { title: "Blocked offsets", kind: "number", value: (row) => row.blockedOffsets },
  { title: "Client", kind: "text", value: (row) => row.client ?? "unknown" },
  { title: "Partitions", kind: "text", cell: partitionsCell },
];

/** @type {import("../shell/routes.js").OpenView} */
export function openTransactions(container) {
  const content = h("div", { class: "stack" });
  const description = prose("An open transaction blocks `read_committed` consumers of its partitions.");
  container.append(pageHeader({ title: "Transactions", description }), content, command("txn", "list"));
  return renderLive(content, "transactions", {}, transactionList);
}

/** @param {{ total: number, transactions: any[], holds: any[] }} response */
function transactionList({ total, transactions, holds: blocks }) {
  const rows = transactions.map((transaction) => {
    const own = blocks.filter((block) => block.producer_id === transaction.producer_id);
    const blockedOffsets = own.length > 0 ? own.reduce((sum, block) => sum + Number(block.held_offsets), 0) : null;
    return { ...transaction, blockedOffsets };
  });
  // The user may read these partitions, but may not describe the transactional IDs.
  const anonymous = blocks.filter((block) => !rows.some((row) => row.producer_id === block.producer_id));
  const scope = session.user && "This list covers only the transactional IDs that you may describe.";
  return [
    anonymous.map(blockWarning),
    total > 0 && stats(stat("Open", formatNumber(total)), stat("Oldest", formatDuration(rows[0].open_seconds))),
    dataTable({
      id: "transactions",
      label: "Open transactions",
      columns: COLUMNS,
      rows,
      rowKey: (row) => row.transactional_id,
      filter: "Filter transactions",
      footer: total > rows.length && "These are the oldest transactions. The command below lists all.",
      empty: emptyState("No open transactions", scope ?? "A transaction appears here until it commits or aborts."),
    }),
  ];
}

/** @param {any} block */
function blockWarning({ producer_id: producer, topic, partition, first_offset: offset }) {
  const position = `${topic}-${partition} at offset ${formatNumber(offset)}`;
  return callout("warning", `An open transaction of producer ${producer} blocks ${position}.`);
}

/** @param {{ partitions: any[] }} transaction */
function partitionsCell({ partitions }) {
  const link = (/** @type {any} */ { topic, partition }) =>
    h("a", { class: "chip", href: topicUrl(topic, { partition }) }, `${topic}-${partition}`);
  return chips(partitions.slice(0, PARTITIONS_MAX).map(link), partitions.length);
}
