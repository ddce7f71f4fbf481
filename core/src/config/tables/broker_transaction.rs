//! Definitions of the broker settings for the transaction coordinator, based on Apache Kafka 4.4.

use crate::config::definition::{ValidValues, definitions};

definitions! {
    /// The definitions of the broker settings for the transaction coordinator.
    TRANSACTION:

    "add.partitions.to.txn.retry.backoff.max.ms", Int, Some("100"),
        ValidValues::AtLeast(0), High, ReadOnly, Accepted,
        "Milliseconds for which a Kafka broker keeps trying to add a partition to a transaction.";
    "add.partitions.to.txn.retry.backoff.ms", Int, Some("20"), ValidValues::AtLeast(1), High, ReadOnly, Accepted,
        "Milliseconds between a Kafka broker's attempts to add a partition to a transaction.";
    "highwater.transaction.aborted.per.read.max", Int, Some("500"), ValidValues::Between(1, 10_000), Low, ReadOnly, Implemented,
        "Maximum number of aborted transactions per partition that one read_committed fetch covers. The \
         response must list these transactions, so the broker stops reading at this limit to keep the \
         list short.";
    "highwater.transaction.epoch.max", Short, Some("32766"), ValidValues::Between(1, 32_766), Low, ReadOnly, Implemented,
        "Highest epoch of a transactional producer. A producer whose epoch would exceed this value is \
         given a new producer id. Lower the value only to test the switch to a new id.";
    "highwater.transaction.large.partitions.min", Int, Some("16"), ValidValues::AtLeast(1), Low, ReadOnly, Implemented,
        "Number of partitions at which a transaction counts as large. When a producer adds partitions to a \
         large transaction, the transaction coordinator waits a few milliseconds for more partitions, and \
         then stores them all in one record.";
    "transaction.abort.timed.out.transaction.cleanup.interval.ms", Int, Some("10000"),
        ValidValues::AtLeast(1), Low, ReadOnly, Accepted,
        "Milliseconds between Kafka's checks for transactions that took too long. Highwater aborts each \
         transaction as soon as it times out.";
    "transaction.max.timeout.ms", Int, Some("900000"), ValidValues::AtLeast(1), High, ReadOnly, Implemented,
        "The longest transaction.timeout.ms that a producer may ask for.";
    "transaction.partition.verification.enable", Boolean, Some("true"),
        ValidValues::Any, Low, ClusterWide, Accepted,
        "Whether Kafka refuses a transactional write if the partition has not been added to the \
         transaction. Highwater always refuses such writes.";
    "transaction.remove.expired.transaction.cleanup.interval.ms", Int, Some("3600000"),
        ValidValues::AtLeast(1), Low, ReadOnly, Implemented,
        "Milliseconds between checks for unused transactional ids; see transactional.id.expiration.ms.";
    "transaction.state.log.load.buffer.size", Int, Some("5242880"),
        ValidValues::AtLeast(1), High, ReadOnly, Accepted,
        "Bytes that Kafka reads at a time when it loads the state of transactions.";
    "transaction.state.log.min.isr", Int, Some("2"), ValidValues::AtLeast(1), High, ReadOnly, Implemented,
        "Number of replicas of the topic __transaction_state that must be in sync for transactions to \
         begin and end. The value is capped at the topic's number of replicas.";
    "transaction.state.log.num.partitions", Int, Some("50"), ValidValues::AtLeast(1), High, ReadOnly, Implemented,
        "Number of partitions of the topic __transaction_state. The broker creates that topic when the \
         first transactional producer appears.";
    "transaction.state.log.replication.factor", Short, Some("3"), ValidValues::AtLeast(1), High, ReadOnly, Implemented,
        "Number of replicas of each partition of the topic __transaction_state, capped at the number of \
         brokers.";
    "transaction.state.log.segment.bytes", Int, Some("104857600"),
        ValidValues::AtLeast(1), High, ReadOnly, Implemented,
        "Size in bytes of each segment of the topic __transaction_state.";
    "transaction.two.phase.commit.enable", Boolean, Some("false"), ValidValues::Any, Low, ReadOnly, Accepted,
        "Whether Kafka lets an external coordinator decide the outcome of a transaction (two-phase \
         commit).";
    "transactional.id.expiration.ms", Int, Some("604800000"), ValidValues::AtLeast(1), High, ReadOnly, Implemented,
        "Milliseconds after which the cluster expires an unused transactional id.";
}
