//! The settings of Apache Kafka 4.3 and a few of our own, as data.
//!
//! Names, types and ranges are Kafka's, and so are the defaults, with four kinds of exceptions: where Kafka's default
//! names a Java class, is missing, lies outside the working directory, or was measured to be slow
//! (`socket.receive.buffer.bytes` must hold the requests that a producer has in flight; a larger
//! `socket.send.buffer.bytes` sends a fetch in fewer turns).
//!
//! The descriptions are our own. One says what the setting does in this broker, in which unit, and when to change it. For
//! a setting without effect here it says what Kafka uses it for.

mod broker_cluster;
mod broker_group_coordinator;
mod broker_log;
mod broker_remote;
mod broker_security;
mod broker_server;
mod broker_tiering;
mod broker_transaction;
mod client_metrics;
mod group;
mod topic;

use super::Definition;

/// The settings of a topic.
pub(super) const TOPIC: &[&[Definition]] = &[topic::TOPIC];

/// The settings of a group.
pub(super) const GROUP: &[&[Definition]] = &[group::GROUP];

/// The settings of a subscription of clients' metrics.
pub(super) const CLIENT_METRICS: &[&[Definition]] = &[client_metrics::CLIENT_METRICS];

/// The settings of a broker, by area.
pub(super) const BROKER: &[&[Definition]] = &[
    broker_server::SERVER,
    broker_log::LOG,
    broker_group_coordinator::GROUP_COORDINATOR,
    broker_cluster::CLUSTER,
    broker_transaction::TRANSACTION,
    broker_security::SECURITY,
    broker_remote::REMOTE,
    broker_tiering::TIERING,
];
